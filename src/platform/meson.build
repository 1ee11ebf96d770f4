# The operating-system layer. Only these files see the C library's extensions.

posix_sources = files(
  'posix/clock.c',
  'posix/file.c',
  'posix/folder.c',
  'posix/fork.c',
  'posix/socket.c',
  'posix/thread.c',
  'posix/trust_store.c',
)
# The tests build the macOS code on Linux (darwin_on_linux). darwin/machine.c needs calls that only
# macOS has, so such a build uses the Linux file instead.
darwin_machine = host_machine.system() == 'darwin' ? 'darwin/machine.c' : 'linux/machine.c'
platform_sources = {
  'linux': posix_sources + files('linux/machine.c', 'linux/poller.c', 'linux/process.c'),
  'darwin': posix_sources + files(darwin_machine, 'darwin/poller.c', 'darwin/process.c'),
  'windows': files(
    'windows/clock.c',
    'windows/file.c',
    'windows/folder.c',
    'windows/process.c',
    'windows/socket.c',
    'windows/thread.c',
    'windows/trust_store.c',
  ),
}
common_platform_sources = files('address.c')

platform = get_option('darwin_on_linux') ? 'darwin' : host_machine.system()
if platform not in platform_sources
  error('pawl supports Linux, macOS and Windows, not ' + platform)
endif

platform_args = []
if platform == 'linux'
  platform_args += '-DPAWLI_LINUX'
endif
if get_option('bundled_openssl')
  platform_args += '-DPAWLI_BUNDLED_OPENSSL'
endif

platform_deps = [openssl_dep, threads_dep]
if not get_option('bundled_openssl')
  platform_deps += cc.find_library('dl', required: false) # a part of libc since glibc 2.34
endif
if platform == 'windows'
  platform_deps = [openssl_dep,
    declare_dependency(link_args: ['-ladvapi32', '-lws2_32', '-lbcrypt', '-lcrypt32'])]
endif

platform_lib = static_library('pawl_platform',
  common_platform_sources, platform_sources[platform],
  include_directories: [inc_public, inc_internal],
  c_args: platform_args,
  gnu_symbol_visibility: 'hidden',
  dependencies: platform_deps,
  pic: true)
