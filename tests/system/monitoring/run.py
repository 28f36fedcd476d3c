#!/usr/bin/env python3
"""Checks metrics, alerts and the status page against real nodes.

docs/contributing/testing.md says what each check needs.
"""

import argparse
import signal
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[2] / "support/python"))

from lab import program
from overhead import measure_overhead
from page import check_page
from prometheus import check_metrics, soak
from troubles import check_troubles


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)

    def command(name, action):
        added = commands.add_parser(name, help=action.__doc__, description=action.__doc__)
        added.add_argument("sunstar", type=program, help="the server program")
        added.set_defaults(action=action)
        return added.add_argument

    command("metrics", check_metrics)
    option = command("page", check_page)
    option("--screenshots", type=Path, metavar="DIR", help="save a picture of each state here")
    option = command("troubles", check_troubles)
    option("--only", default="", metavar="REGEX", help="run the cases whose title or rule matches")
    option("--jobs", type=int, default=6, help="clusters at a time (default: %(default)s)")
    option("--report", type=Path, metavar="FILE", help="update this Markdown table with what was seen")
    option = command("soak", soak)
    option("--minutes", type=int, default=60, help="default: %(default)s")
    option("--rate", type=int, default=200, help="commands per second (default: %(default)s)")
    option = command("overhead", measure_overhead)
    option("--rounds", type=int, default=6, help="of 25 seconds each (default: %(default)s)")

    options = parser.parse_args()
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.action(options)


if __name__ == "__main__":
    main()
