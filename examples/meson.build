# The examples use only the public header. cmake/, meson/ and pkgconfig/ are separate projects,
# which tests/programs/packaging builds outside the source tree.

subdir('hello')
subdir('epoll')
subdir('leader')
subdir('orders')
