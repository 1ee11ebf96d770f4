executable('describe', 'describe.c', dependencies: libpawl_internal_dep)
executable('redact', 'redact.c', dependencies: libpawl_internal_dep)
