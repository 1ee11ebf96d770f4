"""Helpers for tests/urls, which compares pawl's parser with those of other clients."""

import json
from pathlib import Path

import dotnet_sdk
from cases import SOURCE

N_GENERATED = 2000


def corpus(client):
    text = Path(SOURCE, "tests/urls/corpus.ini").read_text("utf-8")
    return text.split(f"\n[{client}]\n")[1].split("\n\n")[0].splitlines()


def parse_with_dotnet(client, strings):
    dotnet_sdk.find()
    dotnet_sdk.build("tests/urls/parsers/Parsers.csproj")
    output = dotnet_sdk.run(dotnet_sdk.assembly("Parsers"), client, input="\n".join(strings))
    return [json.loads(line) for line in output.splitlines()]


def password(rng, punctuation):
    return "".join(rng.choices("abcXYZ019" + punctuation, k=rng.randint(1, 24)))
