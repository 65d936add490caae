package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

// Revocation is a certificate or a key that the cluster refuses.
type Revocation struct {
	Serial string // hex
	Reason string // free text
	By     string // operator's name
	Key    string // SHA-256 in hex; needs Level3, and the forms of a key's revocation

	RevocationState
}

// RevocationState says from when and until when a revocation matters. It is zero below Level4.
type RevocationState struct {
	Deferred bool   // a member depends on it, so it is not enforced yet
	Epoch    uint64 // of the metadata at the revocation
	Life     uint64 // seconds for which a certificate lasts that a node's issuer signs for the key
	Fading   bool   // no other certificate of the key can be valid
	Until    uint64 // Unix time at which a fading entry is pruned; 0 until every issuer knows of it
}

// RevocationOf returns the stored form of a revocation from another cluster's list.
func RevocationOf(r api.Revocation) Revocation {
	state := RevocationState{Deferred: r.Deferred, Life: uint64(r.Life), Fading: r.Life > 0}
	return Revocation{Serial: r.Serial, Reason: r.Reason, By: r.By, Key: r.Key, RevocationState: state}
}

// Public returns the revocation as the API lists it.
func (v *Revocation) Public() api.Revocation {
	r := api.Revocation{Serial: v.Serial, Reason: v.Reason, By: v.By, Key: v.Key, Deferred: v.Deferred}
	if v.Fading {
		r.Life = int64(max(v.Life, 1))
	}
	if v.Until != 0 {
		r.Until = time.Unix(int64(v.Until), 0).UTC()
	}
	return r
}

// AppendKeyRevocation appends the stored form of a revocation that has a key.
func AppendKeyRevocation(dst []byte, v *Revocation) []byte {
	return appendRevocationRecord(dst, v, appendKeyRevocation)
}

// DecodeKeyRevocation is the inverse of AppendKeyRevocation.
func DecodeKeyRevocation(b []byte) (Revocation, error) { return decodeRevocation(b, readKeyRevocation) }

// AppendRevocation appends the stored form of a revocation without a key.
func AppendRevocation(dst []byte, v *Revocation) []byte {
	return appendRevocationRecord(dst, v, appendRevocation)
}

// DecodeRevocation is the inverse of AppendRevocation.
func DecodeRevocation(b []byte) (Revocation, error) { return decodeRevocation(b, readRevocation) }

func appendRevocationRecord(dst []byte, v *Revocation, appendFields func([]byte, *Revocation) []byte) []byte {
	if v.RevocationState == (RevocationState{}) {
		return appendFields(append(dst, recordVersion), v)
	}
	dst = appendFields(append(dst, keysVersion), v)
	return appendRevocationState(dst, &v.RevocationState)
}

func decodeRevocation(b []byte, read func(*Reader) Revocation) (Revocation, error) {
	r := NewReader(b)
	version, err := readVersionUpTo(r, keysVersion)
	if err != nil {
		return Revocation{}, fmt.Errorf("revocation: %w", err)
	}
	v := read(r)
	if version == keysVersion {
		v.RevocationState = readRevocationState(r)
		if v.RevocationState == (RevocationState{}) {
			r.Fail("state", "empty")
		}
	}
	if err = r.Done(); err != nil {
		return Revocation{}, fmt.Errorf("revocation: %w", err)
	}
	return v, nil
}

func appendRevocation(dst []byte, v *Revocation) []byte {
	for _, s := range []string{v.Serial, v.Reason, v.By} {
		dst = AppendString(dst, s)
	}
	return dst
}

func readRevocation(r *Reader) Revocation {
	return Revocation{Serial: r.String("serial", api.MaxSerial), Reason: r.String("reason", maxText), By: r.String("by", maxText)}
}

func appendKeyRevocation(dst []byte, v *Revocation) []byte {
	return AppendString(appendRevocation(dst, v), v.Key)
}

func readKeyRevocation(r *Reader) Revocation {
	v := readRevocation(r)
	v.Key = r.String("key", maxText)
	return v
}

func appendRevocationState(dst []byte, s *RevocationState) []byte {
	dst = AppendBool(AppendBool(dst, s.Deferred), s.Fading)
	return AppendUvarint(AppendUvarint(AppendUvarint(dst, s.Epoch), s.Life), s.Until)
}

func readRevocationState(r *Reader) RevocationState {
	return RevocationState{Deferred: r.Bool("deferred"), Fading: r.Bool("fading"), Epoch: r.Uvarint("epoch"), Life: r.Uvarint("life"), Until: r.Uvarint("until")}
}
