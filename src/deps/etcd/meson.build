nghttp2_dep = dependency('libnghttp2', required: get_option('etcd'))
protobuf_c_dep = dependency('libprotobuf-c', version: '>= 1.3', required: get_option('etcd'))
# protobuf-c 1.5.1 deprecates protoc-c.
protoc = find_program('protoc', 'protoc-c', required: get_option('etcd'))
if not (nghttp2_dep.found() and protobuf_c_dep.found() and protoc.found())
  subdir_done()
endif

# A trial run, because protoc may lack its C plugin, or generate code for another libprotobuf-c.
# Without env, a protoc that cannot be executed would stop Meson.
trial = run_command('env', protoc, '-I', meson.current_source_dir(), 'probe.proto',
  '--c_out=' + meson.current_build_dir(), check: false)
if trial.returncode() == 0
  clients += {'etcd': {
    'headers': ['nghttp2/nghttp2.h', meson.current_build_dir() / 'probe.pb-c.c'],
    'libraries': [nghttp2_dep, protobuf_c_dep],
  }}
endif
