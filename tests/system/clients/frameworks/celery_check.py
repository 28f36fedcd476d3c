"""Celery as broker and result backend, with a worker process. Results arrive by Pub/Sub."""

import collections
import subprocess
import sys
from pathlib import Path

from celery import Celery, chord

from rounds import HAS_ONE_GROUP, PATIENCE_S, URL, expect, repeat

app = Celery("check", broker=URL, backend=URL)
if not HAS_ONE_GROUP:
    # The scripts of the broker, and those for chords, use several keys.
    app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"global_keyprefix": "{celery}"}
runs = collections.Counter()


@app.task(name="square")
def square(number, factor):
    runs[number] += 1
    return factor * factor


@app.task(name="total")
def total(squares, number):
    return sum(squares), runs.pop(number)


def one_round(number):
    expect(square.delay(number, 7).get(PATIENCE_S), 49)
    expect(chord(square.s(number, factor) for factor in range(4))(total.s(number)).get(PATIENCE_S), [14, 5])


def load(number: int) -> int:
    chords = [chord(square.s(at, factor) for factor in range(10))(total.s(at)) for at in range(3 * number, 3 * number + 3)]
    expect([it.get(PATIENCE_S) for it in chords], [[285, 10]] * 3)
    return 3 * 11


if __name__ == "__main__":
    # `setpriv` ends the worker when this program is killed.
    subprocess.Popen(["setpriv", "--pdeathsig", "KILL", sys.executable, "-m", "celery", "-A", Path(__file__).stem,
                      "worker", "--pool=solo"], cwd=Path(__file__).parent, stdout=sys.stderr)
    repeat(one_round, load)
