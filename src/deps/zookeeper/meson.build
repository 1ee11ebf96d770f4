# Uses the installation in the compiler's library path, because the client has no pkg-config file.
# A shared library will not do: its settings are global, and libzookeeper_mt has the same symbols.
zookeeper_libdir = meson.get_external_property('zookeeper_libdir', '') # set by ./dev dist
if zookeeper_libdir == ''
  zookeeper_libdir = fs.parent(run_command(cc.cmd_array(), '-print-file-name=libzookeeper_st.a',
    check: true).stdout().strip())
endif

header = ''
foreach dir : relative_include_dirs
  if fs.is_file(zookeeper_libdir / dir / 'zookeeper/zookeeper.h')
    header = zookeeper_libdir / dir / 'zookeeper/zookeeper.h'
    break
  endif
endforeach

if header != ''
  configure_file(input: '../header.h.in', output: 'zookeeper.h', configuration: {'HEADER': header})
  archive = cc.find_library('zookeeper_st', dirs: zookeeper_libdir, static: true, required: false)
  if archive.found()
    libraries = [archive, cc.find_library('m', required: false)]
    zookeeper_dep = declare_dependency(include_directories: inc_deps, dependencies: libraries)
    clients += {'zookeeper': {'headers': [header], 'libraries': libraries}}
  endif
endif
