# make            links the shared library; set PKG_CONFIG_PATH if pawl is not installed in /usr
# make STATIC=1   links libpawl.a; add LDFLAGS=-static for a fully static program.
#                 That needs a pawl built with -Dpostgresql=disabled, unless libpq is static too.
PKG_CONFIG ?= pkg-config
CFLAGS ?= -O2 -Wall -Wextra

ifdef STATIC
LIBS = $(subst -lpawl,-l:libpawl.a,$(shell $(PKG_CONFIG) --libs --static pawl))
else
LIBS = $(shell $(PKG_CONFIG) --libs pawl)
endif

sample: main.c
	$(CC) -std=c11 $(CPPFLAGS) $(CFLAGS) $(shell $(PKG_CONFIG) --cflags pawl) \
		-o $@ $< $(LDFLAGS) $(LIBS)

clean:
	rm -f sample

.PHONY: clean
