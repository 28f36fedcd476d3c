#!/usr/bin/env python3
"""Decrypts a backup in a directory, and prints the strings of its last cut.

Each line has a database, a key, its value, and its expiry in milliseconds since the Unix epoch or `-`. Keys and values
are percent-encoded.

This program shows that `schema` is enough to read a backup. Change it by those documents, never by the server's source.
"""

import argparse
import base64
import codecs
import hashlib
import re
import struct
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote_from_bytes

import zstandard
from crc32c import crc32c
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

PIECE, CUT, USERS = 1, 2, 3
PUT, REMOVE = 1, 2
ENDS_ROUND = 1
IS_RECORD, EXPIRES, NAMES_DATABASE = 1, 2, 128
# Bits 2 to 6 of a put's flags, and their values for the three forms of a string.
FORM, STRING, LONG_STRING_BEGINS, LONG_STRING_CONTINUES = 0x7C, 0, 0x64, 0x74
BLOCK_BYTES = 16384


class Refused(Exception):
    """The backup or the key file is not as the schema says."""


def require(condition: bool, problem: str) -> None:
    if not condition:
        raise Refused(problem)


class Fields:
    """Bytes that are consumed from the front."""

    def __init__(self, data: bytes) -> None:
        self.rest = memoryview(data)

    def take(self, count: int) -> bytes:
        require(count <= len(self.rest), "a field is cut short")
        taken, self.rest = self.rest[:count], self.rest[count:]
        return bytes(taken)

    def number(self, width: int) -> int:
        return int.from_bytes(self.take(width), "little")

    def blob(self) -> bytes:
        return self.take(self.number(4))


def read_keys(path: Path) -> dict[bytes, bytes]:
    """The keys of a key file, by their IDs."""
    data = path.read_bytes()
    text = data.decode("utf-16" if data[:2] in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE) else "utf-8")
    lines = (line.partition("#")[0].lstrip("\ufeff").strip() for line in re.split("[\r\n]", text))
    keys = [decode_key(line) for line in lines if line]
    require({len(key) for key in keys} == {32}, "the key file must have keys of 32 bytes")
    return {hashlib.sha256(b"sunstar backup key id" + key).digest()[:8]: key for key in keys}


def decode_key(line: str) -> bytes:
    if re.fullmatch("[0-9a-fA-F]+", line):
        return bytes.fromhex(line)
    return base64.b64decode(line.rstrip("=").replace("-", "+").replace("_", "/") + "=", validate=True)


def check_envelope(data: bytes, wanted_format: int) -> None:
    require(data[:8] == b"SUNSTARB", "it is not a part of a backup")
    require(data[-4:] == crc32c(data[:-4]).to_bytes(4, "little"), "its checksum does not match")
    found_format = Fields(data[8:12]).number(4)
    require(found_format == wanted_format, f"it has format {found_format}")


def decrypt(file: bytes, keys: dict[bytes, bytes]) -> bytes:
    """The part of format 1 within a file of format 3."""
    check_envelope(file, 3)
    key_id, salt = file[36:44], file[44:76]
    require(key_id in keys, f"it needs key {key_id.hex()}")
    file_key = HKDF(SHA256(), length=32, salt=salt, info=b"sunstar backup part").derive(keys[key_id])
    try:
        frame = AESGCM(file_key).decrypt(bytes(12), file[76:-4], file[:76])
    except InvalidTag:
        raise Refused("its tag does not match") from None
    part: bytes = zstandard.decompress(frame)
    check_envelope(part, 1)
    require(part[12:36] == file[12:36], "its two headers differ")
    return part


def read_records(folder: Path, keys: dict[bytes, bytes]) -> Iterator[tuple[int, Fields]]:
    """The kind and the blob of each record of all parts."""
    ids, checksum = b"", bytes(4)
    for number, path in enumerate(sorted(folder.glob("[0-9]" * 10 + ".backup"))):
        try:
            require(int(path.stem) == number, "the part before it is missing")
            part = decrypt(path.read_bytes(), keys)
            ids = ids or part[12:28]
            require(Fields(part[28:36]).number(8) == number, "it was renamed")
            require((part[12:28], part[36:40]) == (ids, checksum), "it is from another backup")
        except Refused as problem:
            raise Refused(f"{path.name}: {problem}") from None
        checksum, records = part[-4:], Fields(part[40:-4])
        while records.rest:
            yield records.number(1), Fields(records.blob())


@dataclass
class String:
    value: bytearray
    expiry: int | None


@dataclass
class Slot:
    # None while a round is unfinished.
    content_hash: int | None = 0
    # By stored database number and name. The slot's own records have no database.
    strings: dict[tuple[int | None, bytes], String] = field(default_factory=dict)
    # Added to an expiry, it gives a date.
    offset_ms: int = 0

    def apply_piece(self, piece: Fields) -> None:
        flags, _arrival, number, begins_with, leads_to, _time = struct.unpack("<B5Q", piece.take(41))
        if number == 0 and begins_with == 0:
            self.strings.clear()
        elif number == 0:
            require(begins_with == self.content_hash, "a round does not begin with its slot's content")
        while piece.rest:
            self.apply_change(piece)
        self.content_hash = leads_to if flags & ENDS_ROUND else None

    def apply_change(self, piece: Fields) -> None:
        kind, flags, key_bytes = struct.unpack("<BBI", piece.take(6))
        if kind == REMOVE:
            self.strings.pop(split_key(piece.take(key_bytes), flags), None)
            return
        require(kind == PUT, f"a piece has a record of kind {kind}")
        value_bytes, _version = piece.number(4), piece.number(8)
        expiry = piece.number(8) if flags & EXPIRES else None
        key, value = split_key(piece.take(key_bytes), flags), piece.take(value_bytes)
        if flags & FORM == STRING:
            self.strings[key] = String(bytearray(value), expiry)
        elif flags & FORM == LONG_STRING_BEGINS:
            self.strings[key] = String(write_blocks(bytearray(), Fields(value)), expiry)
        elif flags & FORM == LONG_STRING_CONTINUES:
            self.strings[key] = String(write_blocks(self.strings[key].value, Fields(value)), expiry)
        else:
            # A collection may have taken a string's place.
            self.strings.pop(key, None)

    def lines(self) -> Iterator[str]:
        swapped = self.strings.get((None, b"="))
        for (stored, name), string in self.strings.items():
            if stored is not None:
                database = swapped.value.index(stored) if swapped else stored
                date = "-" if string.expiry is None else string.expiry + self.offset_ms
                yield f"{database} {quote_from_bytes(name)} {quote_from_bytes(string.value)} {date}"


def split_key(key: bytes, flags: int) -> tuple[int | None, bytes]:
    if flags & IS_RECORD:
        return None, key
    return (key[0], key[1:]) if flags & NAMES_DATABASE else (0, key)


def write_blocks(string: bytearray, part: Fields) -> bytearray:
    length, _growth = part.number(4), part.number(4)
    del string[length:]
    string.extend(bytes(length - len(string)))
    while part.rest:
        start = part.number(4) * BLOCK_BYTES
        end = min(start + BLOCK_BYTES, length)
        string[start:end] = part.blob().ljust(end - start, b"\0")
    return string


def apply_cut(slots: defaultdict[int, Slot], pieces: list[Fields], cut: Fields) -> None:
    for piece in pieces:
        piece_format, slot = piece.number(2), piece.number(2)
        require(2 <= piece_format <= 7, f"a piece has format {piece_format}")
        slots[slot].apply_piece(piece)
    number, _date, total = struct.unpack("<3Q", cut.take(24))
    hashes = [slot.content_hash for slot in slots.values() if slot.content_hash is not None]
    require(len(hashes) == len(slots), f"a round is unfinished at cut {number}")
    require(sum(hashes) % 2**64 == total, f"the slots' hashes do not add up at cut {number}")
    for first, last, offset_ms in struct.iter_unpack("<HHq", cut.blob()):
        for slot in range(first, last + 1):
            slots[slot].offset_ms = offset_ms


def read_strings(folder: Path, key_file: Path) -> list[str]:
    slots: defaultdict[int, Slot] = defaultdict(Slot)
    # Pieces wait for their cut, because the last one may be unfinished.
    pieces = []
    for kind, blob in read_records(folder, read_keys(key_file)):
        if kind == PIECE:
            pieces.append(blob)
        elif kind == CUT:
            apply_cut(slots, pieces, blob)
            pieces.clear()
        else:
            require(kind == USERS, f"a part has a record of kind {kind}")
    require(bool(slots), "the backup has no cut")
    return sorted(line for slot in slots.values() for line in slot.lines())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("backup", type=Path, help="the directory with the parts")
    parser.add_argument("key_file", type=Path)
    options = parser.parse_args()
    try:
        for line in read_strings(options.backup, options.key_file):
            print(line)
    except (Refused, OSError, ValueError) as problem:
        sys.exit(f"error: {problem}")


if __name__ == "__main__":
    main()
