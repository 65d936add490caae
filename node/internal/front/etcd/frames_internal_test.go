package etcd

import (
	"slices"
	"strings"
	"testing"
)

func FuzzFramesAreFoundHoweverTheyAreSplit(f *testing.F) {
	const headers5 = "\x00\x00\x01\x01\x04\x00\x00\x00\x05x"
	// The data of stream 5 looks like the headers of stream 7.
	f.Add([]byte(headers5+"\x00\x00\x09\x00\x00\x00\x00\x00\x05"+"\x00\x00\x00\x01\x04\x00\x00\x00\x07"), uint8(3))
	f.Fuzz(func(t *testing.T, input []byte, size uint8) {
		var want uint32
		for rest := input; len(rest) >= frameHeader; rest = rest[min(len(rest), frameHeader+int(rest[0])<<16+int(rest[1])<<8+int(rest[2])):] {
			if rest[3] == frameHeaders {
				want = max(want, uint32(rest[5]&0x7f)<<24|uint32(rest[6])<<16|uint32(rest[7])<<8|uint32(rest[8]))
			}
		}
		got := newFrames()
		for chunk := range slices.Chunk(append([]byte(strings.Repeat("\x01", prefaceBytes)), input...), 1+int(size)) {
			got.scan(chunk)
		}
		if got.last != want {
			t.Errorf("the last stream is %d, want %d", got.last, want)
		}
	})
}
