package wire

import (
	"time"

	"tidal/node/kit/clip"
)

// lastStampTime is the end of the year 9999, which is the last that RFC 3339 can write.
const lastStampTime = 253_402_300_799_999

// Stamp labels a write with its time and its client. No guarantee depends on it.
type Stamp struct {
	Time   int64  // Unix milliseconds, by the owner's wall clock; 0: there is no stamp
	Client string // "" if the owner has made the write, as for the expiry of a lease
}

// NewStamp returns a stamp that every replica can read, whatever the clock says.
func NewStamp(now time.Time, client string) Stamp {
	return Stamp{Time: min(max(now.UnixMilli(), 1), lastStampTime), Client: clip.To(client, maxPrincipal)}
}

// AppendStamp appends s.
func AppendStamp(dst []byte, s Stamp) []byte {
	return AppendString(AppendUvarint(dst, uint64(s.Time)), s.Client)
}

// Stamp reads the output of AppendStamp.
func (r *Reader) Stamp() Stamp {
	ms := r.Uvarint("time")
	if ms > lastStampTime {
		r.Fail("time", "it is after the year 9999")
	}
	return Stamp{Time: int64(ms), Client: r.String("client", maxPrincipal)}
}
