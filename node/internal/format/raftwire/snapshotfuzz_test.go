package raftwire_test

import (
	"bytes"
	"testing"

	"tidal/node/internal/format/raftwire"
)

// FuzzDecodeSnapshot: an accepted snapshot head round-trips.
func FuzzDecodeSnapshot(f *testing.F) {
	b, err := raftwire.AppendSnapshot(nil, someSnapshot())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := raftwire.DecodeSnapshot(b)
		if err != nil {
			return
		}
		once, err := raftwire.AppendSnapshot(nil, &s)
		if err != nil {
			t.Fatal(err)
		}
		s, err = raftwire.DecodeSnapshot(once)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := raftwire.AppendSnapshot(nil, &s); err != nil || !bytes.Equal(again, once) {
			t.Errorf("%x became %x, %v", once, again, err)
		}
	})
}

// FuzzDecodePart: an accepted part round-trips.
func FuzzDecodePart(f *testing.F) {
	f.Add(raftwire.AppendPair(raftwire.AppendPair(raftwire.AppendPairsHeader(nil), []byte("a"), nil), []byte("b"), []byte("value")))
	f.Add(raftwire.AppendSnapshotEnd(nil, 7))
	f.Fuzz(func(t *testing.T, b []byte) {
		again := raftwire.AppendPairsHeader(nil)
		last, sum, err := raftwire.DecodePart(b, func(key, value []byte) error {
			again = raftwire.AppendPair(again, key, value)
			return nil
		})
		if last {
			again = raftwire.AppendSnapshotEnd(nil, sum)
		}
		if err != nil {
			return
		}
		n, m := 0, 0
		count := func(to *int) func(key, value []byte) error {
			return func(key, value []byte) error { *to += 1 + len(key) + len(value); return nil }
		}
		_, _, first := raftwire.DecodePart(b, count(&n))
		_, _, second := raftwire.DecodePart(again, count(&m))
		if first != nil || second != nil || n != m {
			t.Errorf("%x became %x: %v, %v", b, again, first, second)
		}
	})
}
