"""probe.py STORE HEADER...: print a C program that needs all that a backend uses of its client."""

import re
import sys
import time
from pathlib import Path

FUNCTION = r"\b((?:PQ|nghttp2_|protobuf_c_|zoo_|zookeeper_)\w+)\("
CONSTANT = r"\b(?:PGRES|PG_DIAG|NGHTTP2|ZOO)_\w+"

store, *headers = sys.argv[1:]
sources = (Path(__file__).resolve().parents[1] / "backend" / store).glob("*.[ch]")
code = "".join(path.read_text("utf-8") for path in sources)
code = re.sub(r"/\*.*?\*/", "", code, flags=re.S)

# Meson caches a result by the program's text, and would not notice that the client has changed.
print(f"/* {time.time()} */")
for header in headers:
    print(f'#include "{header}"')
print("int main(void) {")
print("void (*volatile function)(void);")
for name in sorted(set(re.findall(FUNCTION, code))):
    print(f"function = (void (*)(void)){name};")
for name in sorted(set(re.findall(CONSTANT, code))):
    print(f"(void){name};")
print("return function == 0; }")
