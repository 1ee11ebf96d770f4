# The package for CMake's find_package(pawl). Meson's cmake module would need CMake to build pawl.
foreach name : ['pawl-config.cmake', 'pawl-config-version.cmake']
  configure_file(input: name + '.in', output: name,
    configuration: {
      'VERSION': meson.project_version(),
      'LIBRARY': fs.name(libpawl_shared.full_path()),
      'LIBDIR': get_option('prefix') / get_option('libdir'),
      'INCLUDEDIR': get_option('prefix') / get_option('includedir'),
    },
    install_dir: get_option('libdir') / 'cmake/pawl',
    install_tag: 'devel')
endforeach
