#!/usr/bin/env python3
"""The line that `pawl acl` prints is enough, and no right in it is too many: the tests of the
library pass with exactly those rights, and with any one of them missing each call ends soon and
says why.

test_rights.py EVERY_CALL, the helper program of every_call.c."""
import os
import shlex
import subprocess
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

from redis_server import RedisServer

EVERY_CALL = os.path.join(os.environ["PAWL_BUILD"], "tests/integration/every_call")
BUILD = os.environ["PAWL_BUILD"]
SLOW = 5 if os.environ.get("PAWL_SANITIZE") else 1
# Those that ask for all that the library can, and do not set up users of their own.
SUITE = ["acquire", "async", "fence", "inspect", "reentry", "release", "scripts_flush", "stats",
         "threads"]
CALLS = ["ready", "acquire", "renewal", "extend", "inspect", "claim", "set", "inspect-string",
         "wait", "wait-behind", "release", "force"]
# Without these nothing fails here: see "Permissions" in docs/protocol.md. The last is for large hashes.
OPTIONAL = {"client|setname", "role", "info", "select", "ping", "subscribe", "publish",
            "pubsub|numsub", "hscan"}


def rights(prefix=""):
    """The words of the ACL line, without name and password."""
    line = subprocess.run([os.path.join(BUILD, "bin", "pawl"), "acl", "--prefix", prefix],
                          check=True, text=True, stdout=subprocess.PIPE).stdout
    return [word for word in shlex.split(line)[4:] if not word.startswith(">")]


class Rights(unittest.TestCase):
    def test_the_suite_passes_with_exactly_these_rights(self):
        env = dict(os.environ, PAWL_TEST_RIGHTS=" ".join(rights()))

        def run(name):
            program = os.path.join(BUILD, "tests", "integration", "test_" + name)
            return subprocess.run([program], env=env, text=True, stdout=subprocess.PIPE,
                                  stderr=subprocess.STDOUT, check=False)
        with ThreadPoolExecutor(3) as pool:
            for name, done in zip(SUITE, pool.map(run, SUITE)):
                self.assertEqual(done.returncode, 0, name + "\n" + done.stdout)

    def every_call(self, server, words):
        """What each kind of call answers to a user with these rights."""
        with server.client() as admin:
            admin.command("FLUSHALL")
            admin.command("ACL", "SETUSER", "app", "reset", "on", ">pw", *words)
            begun = time.monotonic()
            done = subprocess.run([EVERY_CALL, f"redis+unix://app:pw@{server.socket}"], text=True,
                                  stdout=subprocess.PIPE, check=False, timeout=60 * SLOW)
            self.assertEqual(done.returncode, 0, (words, done.stdout))
            self.assertLess(time.monotonic() - begun, 15 * SLOW, (words, done.stdout))
            for key in admin.command("KEYS", "*"):
                if not key.startswith((b"pawl:f:", b"pawl:c:")) and key != b"thing":
                    self.assertGreater(admin.command("PTTL", key), 0, (words, key))
        return {line.split()[0]: line.split(" ", 1)[1] for line in done.stdout.splitlines()}

    def test_each_missing_right_ends_in_a_failure_that_names_it(self):
        with RedisServer() as server:
            words = rights()
            answers = self.every_call(server, words)
            self.assertEqual(set(answers), set(CALLS))
            for name, answer in answers.items():
                self.assertEqual(answer.split()[0], "PAWL_OK", name)
            commands = [word[1:] for word in words if word.startswith("+")]
            self.assertGreater(len(commands), 25)
            for command in commands:
                answers = self.every_call(server, [*words, "-" + command])
                failed = {name: answer for name, answer in answers.items()
                          if answer.split()[0] != "PAWL_OK"}
                self.assertEqual(bool(failed), command not in OPTIONAL, (command, answers))
                self.assertTrue(not failed or any("server said" in answer
                                                  for answer in failed.values()), failed)
