"""The 64-bit XXH3 hash with seed 0, for short inputs. The constants are those of xxHash's specification."""

from struct import Struct

INPUT_BYTES_MAX = 240
"""Longer inputs have another algorithm, which is too slow in Python."""

_SECRET = bytes.fromhex(
    "b8fe6c3923a44bbe7c01812cf721ad1cded46de9839097db7240a4a4b7b3671fcb79e64eccc0e578825ad07dccff7221"
    "b8084674f743248ee03590e6813a264c3c2852bb91c300cb88d0658b1b532ea371644897a20df94e3819ef46a9deacd8"
    "a8fa763fe39c343ff9dcbbc7c70b4f1d8a51e04bcdb45931c89f7ec9d9787364eac5ac8334d3ebc3"
)
_MASK = 2**64 - 1
_read_pair = Struct("<QQ").unpack_from


def xxh3(data: bytes) -> int:
    """Hashes 1 to `INPUT_BYTES_MAX` bytes."""
    size = len(data)
    if size <= 3:
        state = (data[-1] | size << 8 | data[0] << 16 | data[size >> 1] << 24) ^ 0x87275A9B
        state = state * 0xC2B2AE3D27D4EB4F & _MASK
        state = (state ^ state >> 29) * 0x165667B19E3779F9 & _MASK
        return state ^ state >> 32
    if size <= 8:
        state = int.from_bytes(data[-4:] + data[:4], "little") ^ 0xC73AB174C5ECD5A2
        state ^= (state << 49 | state >> 15) ^ (state << 24 | state >> 40)
        state = state * 0x9FB21C651E98DF25 & _MASK
        state = (state ^ (state >> 35) + size) * 0x9FB21C651E98DF25 & _MASK
        return state ^ state >> 28
    if size <= 16:
        low, high = _read_pair(data[:8] + data[-8:])
        low, high = low ^ 0x6782737BEA4239B9, high ^ 0xAF56BC3B0996523A
        return _avalanche(size + int.from_bytes(low.to_bytes(8, "little"), "big") + high + _fold(low * high))
    state = size * 0x9E3779B185EBCA87
    if size <= 128:
        for at in range(0, (size + 1) // 2, 16):
            state += _mix(data, at, 2 * at) + _mix(data, size - 16 - at, 2 * at + 16)
        return _avalanche(state)
    state = _avalanche(state + sum(_mix(data, at, at) for at in range(0, 128, 16)))
    state += sum(_mix(data, at, at - 125) for at in range(128, size - 15, 16))
    return _avalanche(state + _mix(data, size - 16, 119))


def _mix(data: bytes, at: int, secret_at: int) -> int:
    (low, high), (secret_low, secret_high) = _read_pair(data, at), _read_pair(_SECRET, secret_at)
    return _fold((low ^ secret_low) * (high ^ secret_high))


def _fold(product: int) -> int:
    return (product & _MASK) ^ product >> 64


def _avalanche(state: int) -> int:
    state &= _MASK
    state = (state ^ state >> 37) * 0x165667919E3779F9 & _MASK
    return state ^ state >> 32
