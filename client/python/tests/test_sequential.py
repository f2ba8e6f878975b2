"""Seeded random transactions, against a dictionary that takes their steps one by one."""

import math
import os
import random
import re
from collections import Counter

import trandb
from trandb import Check, Range, Write

PROGRAMS = 500
KEYS = ["p/a", "p/b", "q"]
RANGES = [Range("p/"), Range("p/a"), Range(after="p/a"), Range(end="p/b")]
TEXTS = ["0", "1", "2", "-1", " +03", "1_0", "x", ""]
HOUR = 3600
TTLS = [None, None, HOUR, 2 * HOUR]


class Failed(Exception):
    pass


class Model:
    def __init__(self, rows):
        self.rows = dict(rows)

    def text(self, key):
        return self.rows.get(key, (None, None))[0]

    def number(self, key, absent=0):
        if key in self.rows and not re.fullmatch(r" *[+-]?\d+", self.text(key)):
            raise Failed
        return int(self.text(key)) if key in self.rows else absent

    def update(self, key, value, ttl):
        self.rows[key] = str(value), self.rows.get(key, (None, None))[1] or ttl

    def get(self, key):
        return self.text(key).encode() if key in self.rows else None

    def get_range(self, keys, limit=None, reverse=False):
        found = sorted((key for key in self.rows if key in keys), reverse=reverse)
        return {key: self.get(key) for key in found[:limit]}

    def put(self, key, text, ttl, keep_ttl=False):
        if not keep_ttl:
            self.delete(key)
        self.update(key, text, ttl)

    def delete(self, key):
        self.rows.pop(key, None)

    def delete_range(self, keys):
        self.rows = {key: row for key, row in self.rows.items() if key not in keys}

    def add(self, key, amount, ttl):
        self.update(key, self.number(key) + amount, ttl)

    def set_if_greater(self, key, number, ttl):
        self.update(key, max(self.number(key, number), number), ttl)

    def append(self, key, text, ttl):
        self.update(key, (self.text(key) or "") + text, ttl)

    def set_ttl(self, key, ttl):
        self.require("exists", key)
        self.put(key, self.text(key), ttl)

    def persist(self, key):
        self.set_ttl(key, None)

    def require(self, name, subject, operand=None):
        holds = {
            "exists": lambda: subject in self.rows,
            "absent": lambda: subject not in self.rows,
            "equals": lambda: self.text(subject) == operand,
            "at_least": lambda: self.number(subject) >= operand,
            "at_most": lambda: self.number(subject) <= operand,
            "empty": lambda: not self.get_range(subject),
            "count_at_most": lambda: len(self.get_range(subject)) <= operand,
        }
        if not holds[name]():
            raise Failed


def draw_step(draw):
    key, keys, text = draw.choices(KEYS, [5, 1, 1])[0], draw.choice(RANGES), draw.choice(TEXTS)
    number, lifetime = draw.randint(-3, 3), {"ttl": draw.choice(TTLS)}
    updates = [("put", key, text), ("append", key, text), ("set_if_greater", key, number), *2 * [("add", key, number)]]
    others = [("get", key), ("get_range", keys), ("delete", key), ("delete_range", keys)]
    others += [("set_ttl", key, 3 * HOUR), ("persist", key)]
    checks = [("exists", key), ("absent", key), ("equals", key, text), ("at_least", key, number)]
    checks += [("at_most", key, number), ("empty", keys), ("count_at_most", keys, abs(number))]
    kinds = [(draw.choice(updates), lifetime), (draw.choice(others), {}), (("require", *draw.choice(checks)), {})]
    kinds.append((("put", key, text), lifetime | {"keep_ttl": True}))
    kinds.append((("get_range", keys), {"limit": draw.randint(1, 2), "reverse": draw.random() < 0.5}))
    return draw.choices(kinds, [4, 2, 2, 1, 2])[0]


def run(target, program):
    results = []
    for (name, *arguments), options in program:
        if name == "require" and isinstance(target, trandb.Transaction):
            arguments = [getattr(Check, arguments[0])(*arguments[1:])]
        results.append(getattr(target, name)(*arguments, **options))
    return results


def compare(db, before, program):
    db.commit(writes=[Write.put(k, before[k][0], ttl=before[k][1]) if k in before else Write.delete(k) for k in KEYS])
    model = Model(before)
    try:
        expected = run(model, program), model.rows
    except Failed:
        expected = None, before
    try:
        results, ending = db.transaction(lambda tx: run(tx, program)), "committed"
    except (trandb.UnmetConditionError, trandb.RefusedError):
        results, ending = None, "failed"
    after = {entry.key: (entry.text, entry.ttl and HOUR * math.ceil(entry.ttl / HOUR)) for entry in db.entries()}
    assert (results, after) == expected, (before, program)
    return ending


def test_a_transaction_reads_like_sequential_code(rival):
    draw, endings = random.Random(int(os.environ.get("PROPTEST_RNG_SEED", "1"))), Counter()
    for _ in range(PROGRAMS):
        before = {key: (draw.choice(TEXTS), draw.choice(TTLS)) for key in KEYS if draw.random() < 0.7}
        endings[compare(rival, before, [draw_step(draw) for _ in range(draw.randint(2, 5))])] += 1
    assert min(endings["committed"], endings["failed"]) > PROGRAMS / 4
