project('pawl', 'c',
  version: run_command('sed', '-n', 's/^#define PAWL_VERSION "\(.*\)"$/\\1/p', 'include/pawl.h',
    check: true).stdout().strip(),
  license: 'MIT',
  meson_version: '>= 0.60',
  default_options: [
    'c_std=c11',
    'warning_level=3',
    'buildtype=debugoptimized',
    'b_pie=true',
  ])

fs = import('fs')
pkg = import('pkgconfig')
python = find_program('python3', native: true)
cc = meson.get_compiler('c')

# Set here because src/export.h is force-included before the first line of each source file.
add_project_arguments('-D_GNU_SOURCE=', language: 'c')
add_project_arguments(cc.get_supported_arguments(
    '-Wshadow',
    '-Wconversion',
    '-Wstrict-prototypes',
    '-Wmissing-prototypes',
    '-Wvla',
    '-Wformat=2',
    '-fno-common',
    '-fstack-protector-strong',
    '-fstack-clash-protection',
  ), language: 'c')
if get_option('fuzz')
  add_project_arguments('-fsanitize=fuzzer-no-link', language: 'c')
endif
# _FORTIFY_SOURCE needs optimisation and conflicts with the sanitizers.
if get_option('b_sanitize') == 'none' and get_option('optimization') not in ['0', 'g']
  add_project_arguments('-U_FORTIFY_SOURCE', '-D_FORTIFY_SOURCE=2', language: 'c')
endif
add_project_link_arguments(cc.get_supported_link_arguments(
    '-Wl,-z,relro',
    '-Wl,-z,now',
    '-Wl,-z,noexecstack',
  ), language: 'c')

threads_dep = dependency('threads')
openssl_dep = dependency('openssl')
if openssl_dep.version().version_compare('< 3.0')
  error('pawl needs OpenSSL 3.0 or later, but found ' + openssl_dep.version() + '.',
    'Select a newer one with PKG_CONFIG_PATH, or build with Docker: see docs/install.md.')
endif

inc_public = include_directories('include')
inc_internal = include_directories('src')

# The executables to link into build/bin. Subfolders append to this list.
programs = []
# The generated man pages. Subfolders append to this list.
man_pages = []
# Lets a copy of build/bin find a copy of build/lib. Meson removes it on installation.
programs_rpath = '$ORIGIN/../lib'
# Installed programs need an rpath only outside the loader's default folders. RHEL's loader does not
# search /usr/local/lib64.
installed_rpath = get_option('prefix') / get_option('libdir')
if get_option('prefix') in ['/usr', '/usr/local'] and installed_rpath != '/usr/local/lib64'
  installed_rpath = ''
endif

install_headers('include/pawl.h', 'include/pawl_admin.h')
subdir('src')

# For the NuGet package and the wheel, licenses.txt describes the code that is linked into libpawl.
# Its first line is an SPDX expression. Each further line names a license text in tools/dist.
license_expression = 'MIT'
license_files = hiredis_is_static ? ['hiredis-license.txt'] : []
if zookeeper_dep.found()
  license_expression += ' AND Apache-2.0'
  license_files += 'zookeeper-license.txt'
endif
if hiredis_is_static or zookeeper_dep.found() # ZooKeeper's hash table has this license too
  license_expression += ' AND BSD-3-Clause'
endif
configure_file(output: 'licenses.txt', capture: true,
  command: [python, '-c', 'import sys; [print(line) for line in sys.argv[1:]]',
    license_expression, license_files])

if meson.is_subproject() or not get_option('programs')
  subdir_done()
endif

subdir('support')
subdir('cli')
subdir('dashboard')
subdir('examples')
subdir('tests')
subdir('bench')

# Fills build/bin and build/lib with symbolic links. The target also builds all that
# "meson install" needs, but no test. ./dev run and ./dev build --no-tests build only this target.
custom_target('bin-and-lib',
  command: [python, files('tools/link_outputs.py'), '@OUTPUT@', '@BUILD_ROOT@',
    '--lib', libpawl_shared, libpawl_static, '--bin', programs],
  output: 'outputs.stamp',
  depends: programs + man_pages + [libpawl_shared, libpawl_static],
  build_by_default: true)
