cmake_minimum_required(VERSION 3.18)
project(pawl_sample C)

add_executable(sample main.c)

# Replace the URL with that of pawl's repository, or with the path of your clone.
include(FetchContent)
FetchContent_Declare(pawl
  GIT_REPOSITORY https://example.com/pawl.git
  GIT_TAG main
  SOURCE_SUBDIR src/cmake)
FetchContent_MakeAvailable(pawl)
target_link_libraries(sample PRIVATE pawl::pawl)
