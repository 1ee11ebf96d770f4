# The entry for FetchContent and add_subdirectory(). It builds libpawl with Meson, and defines the
# target pawl::pawl. The library is static, so the parent project has nothing more to install.
cmake_minimum_required(VERSION 3.18)
project(pawl C)

set(PAWL_MESON_OPTIONS "" CACHE STRING "More arguments for pawl's meson setup, as a list")
find_program(PAWL_MESON meson REQUIRED)

get_filename_component(top "${CMAKE_CURRENT_SOURCE_DIR}/../.." ABSOLUTE)
set(build "${CMAKE_CURRENT_BINARY_DIR}/meson")
set(library "${build}/src/libpawl.a")

set(arguments -Dprograms=false ${PAWL_MESON_OPTIONS})
if(EXISTS "${build}/build.ninja")
  list(APPEND arguments --reconfigure)
endif()
execute_process(
  COMMAND "${CMAKE_COMMAND}" -E env "CC=${CMAKE_C_COMPILER}"
    "${PAWL_MESON}" setup ${arguments} "${build}" "${top}"
  RESULT_VARIABLE failed)
if(failed)
  message(FATAL_ERROR "Meson could not configure pawl. Its output above gives the reason.")
endif()

add_custom_target(pawl_build
  COMMAND "${PAWL_MESON}" compile -C "${build}" pawl:static_library
  BYPRODUCTS "${library}"
  USES_TERMINAL VERBATIM)

# The libraries that libpawl needs depend on the backends that Meson has found.
file(STRINGS "${build}/meson-private/pawl.pc" needs REGEX "^Libs.private:" ENCODING UTF-8)
string(REPLACE "Libs.private:" "" needs "${needs}")
separate_arguments(needs UNIX_COMMAND "${needs}")

add_library(pawl::pawl STATIC IMPORTED GLOBAL)
add_dependencies(pawl::pawl pawl_build)
set_target_properties(pawl::pawl PROPERTIES
  IMPORTED_LOCATION "${library}"
  INTERFACE_INCLUDE_DIRECTORIES "${top}/include"
  INTERFACE_LINK_LIBRARIES "${needs}")
