package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

// appendCertificates appends the certificate section of a node report.
func appendCertificates(dst []byte, c *api.Certificates) []byte {
	dst = AppendBool(dst, c != nil)
	if c == nil {
		return dst
	}
	for _, s := range []string{c.Serial, c.Identity, c.Issuer, c.Problem} {
		dst = AppendString(dst, clipText(s))
	}
	for _, t := range []time.Time{c.NotBefore, c.NotAfter, c.Since} {
		dst = appendSecond(dst, t)
	}
	dst = AppendBool(dst, c.Due)
	dst = AppendUvarint(AppendUvarint(AppendUvarint(dst, c.Revoked), c.Taken), c.Failed)
	dst = AppendUvarint(dst, uint64(len(c.Roots)))
	for _, r := range c.Roots {
		dst = AppendString(AppendString(dst, r.Fingerprint), clipText(r.Subject))
		dst = appendSecond(dst, r.NotAfter)
	}
	dst = AppendUvarint(dst, uint64(len(c.Issuers)))
	for _, s := range c.Issuers {
		dst = AppendString(dst, clipText(s))
	}
	return dst
}

func readCertificates(r *Reader) *api.Certificates {
	if !r.Bool("certificates") {
		return nil
	}
	c := &api.Certificates{
		Serial: r.String("serial", maxText), Identity: r.String("identity", maxText),
		Issuer: r.String("issuer", maxText), Problem: r.String("problem", maxText),
	}
	c.NotBefore = readSecond(r, "not before")
	c.NotAfter = readSecond(r, "not after")
	c.Since = readSecond(r, "since")
	c.Due = r.Bool("due")
	c.Revoked = r.Uvarint("revoked")
	c.Taken = r.Uvarint("taken")
	c.Failed = r.Uvarint("failed")
	c.Roots = make([]api.Root, r.Count("roots", 3))
	for i := range c.Roots {
		c.Roots[i] = api.Root{Fingerprint: r.String("fingerprint", maxText), Subject: r.String("subject", maxText), NotAfter: readSecond(r, "not after")}
	}
	c.Issuers = make([]string, r.Count("issuers", 1))
	for i := range c.Issuers {
		c.Issuers[i] = r.String("issuer's serial", maxText)
	}
	return c
}

// appendSecond appends a time after 1970 in whole seconds, the precision of certificates.
func appendSecond(dst []byte, t time.Time) []byte {
	return AppendUvarint(dst, uint64(max(t.Unix(), 0)))
}

func readSecond(r *Reader, what string) time.Time {
	return time.Unix(int64(r.Uvarint(what)), 0).UTC()
}

// clipText truncates s to the length that decoders accept.
func clipText(s string) string { return s[:min(len(s), maxText)] }

// Rotation is the progress of replacing one authority with another.
type Rotation struct {
	Old   string // fingerprint of the old root
	New   string // fingerprint of the new root
	Phase string // one of the api.Rotate constants
	By    string // operator of the last step
}

// AppendRotation appends the stored form of v.
func AppendRotation(dst []byte, v *Rotation) []byte {
	return appendRotation(append(dst, recordVersion), v)
}

func appendRotation(dst []byte, v *Rotation) []byte {
	for _, s := range []string{v.Old, v.New, v.Phase, v.By} {
		dst = AppendString(dst, s)
	}
	return dst
}

func readRotation(r *Reader) Rotation {
	return Rotation{Old: r.String("old root", maxText), New: r.String("new root", maxText), Phase: r.String("phase", maxText), By: r.String("by", maxText)}
}

// DecodeRotation is the inverse of AppendRotation.
func DecodeRotation(b []byte) (Rotation, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Rotation{}, fmt.Errorf("rotation: %w", err)
	}
	v := readRotation(r)
	if err := r.Done(); err != nil {
		return Rotation{}, fmt.Errorf("rotation: %w", err)
	}
	return v, nil
}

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
