package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

// Sighting is the last known progress of a disk. A disk that returns with less progress was rolled
// back, and may have lost votes and acknowledged entries.
type Sighting struct {
	Disk        api.DiskID
	Incarnation api.Incarnation // newest run on the disk
	Pass        uint64          // highest synced pass that the node reported
	At          time.Time       // by the observer's clock, for display
}

// AppendSighting appends the stored form of s.
func AppendSighting(dst []byte, s *Sighting) []byte {
	return appendSighting(append(dst, recordVersion), s)
}

// DecodeSighting is the inverse of AppendSighting.
func DecodeSighting(b []byte) (Sighting, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Sighting{}, fmt.Errorf("sighting: %w", err)
	}
	s := readSighting(r)
	if err := r.Done(); err != nil {
		return Sighting{}, fmt.Errorf("sighting: %w", err)
	}
	return s, nil
}

func appendSighting(dst []byte, s *Sighting) []byte {
	dst = append(dst, s.Disk[:]...)
	dst = AppendIncarnation(dst, s.Incarnation)
	dst = AppendUvarint(dst, s.Pass)
	return AppendUvarint(dst, uint64(max(s.At.UnixMilli(), 0)))
}

func readSighting(r *Reader) Sighting {
	s := Sighting{Disk: r.Array16("disk"), Incarnation: r.Incarnation("incarnation"), Pass: r.Uvarint("pass")}
	if ms := r.Uvarint("time"); ms <= maxMillis {
		s.At = time.UnixMilli(int64(ms)).UTC()
	} else {
		r.Fail("time", fmt.Sprintf("%d ms is too late", ms))
	}
	return s
}
