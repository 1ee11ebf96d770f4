"""A stand-in for managed Redis services that allow scripts less than clients."""

import hashlib

from proxy import Proxy


class RestrictedScripts(Proxy):
    """Imitates a service that refuses a command in scripts if the Lua condition is true for it."""

    def __init__(self, target, condition, error):
        self.prelude = (
            "local real = redis local function refuses(name, key) "
            f"return {condition} end local refusal = {{err = '{error}'}} "
            "local redis = setmetatable({"
            "pcall = function(...) return refuses(...) and refusal or real.pcall(...) end, "
            "call = function(...) return refuses(...) and error(refusal) or real.call(...) end"
            "}, {__index = real}) "
        ).encode()
        self.streams, self.shas, self.texts = {}, {}, []
        super().__init__(target)

    def receive(self, source):
        if source not in (client for client, _ in self.pairs):
            return super().receive(source)
        stream = self.streams.get(source) or self.streams.setdefault(source, source.makefile("rb"))
        header = stream.readline()
        words = [
            stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(int(header[1:] or 0))
        ]
        if words[:1] == [b"EVAL"]:
            text, words[1] = words[1], self.prelude + words[1]
            self.shas[sha(text)] = sha(words[1])
            self.texts.append(words[1])
        elif words[:1] == [b"EVALSHA"]:
            words[1] = self.shas.get(words[1], words[1])
        return header + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def sha(text):
    return hashlib.sha1(text).hexdigest().encode()
