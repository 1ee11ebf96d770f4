cmake_minimum_required(VERSION 3.18)
project(pawl_sample C)

find_package(pawl 0.1 REQUIRED)

add_executable(sample main.c)
target_link_libraries(sample PRIVATE pawl::pawl)
