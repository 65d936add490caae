package meta_test

import (
	"strings"
	"testing"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

func TestRevokedKeyIsStoredBesideItsRevokedSerial(t *testing.T) {
	serial, key := strings.Repeat("1", 32), strings.Repeat("2", 64)
	s, err := meta.Load(func(func(_, _ []byte) bool) {})
	if err != nil {
		t.Fatal(err)
	}
	var stored []meta.Change
	for i, c := range []wire.MetaCommand{
		{Kind: wire.MetaRevoke, Revocation: wire.Revocation{Serial: serial}},
		{Kind: wire.MetaRevokeKey, Revocation: wire.Revocation{Serial: serial, Key: key}},
		{Kind: wire.MetaRevokeKey, Revocation: wire.Revocation{Key: key}},
	} {
		r, applyErr := s.Apply(uint64(i+1), wire.AppendMetaCommand(nil, &c))
		if applyErr != nil || r.Answer.Err() != nil {
			t.Fatal(applyErr, r.Answer)
		}
		stored = append(stored, r.Changes...)
	}
	s, err = meta.Load(func(yield func(_, _ []byte) bool) {
		for _, c := range stored {
			yield(c.Key, c.Value)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	v := s.View()
	if len(v.Revoked) != 2 || !v.KeyRevoked(key) || v.KeyRevoked(serial) {
		t.Errorf("%+v", v.Revoked)
	}
	if (&meta.View{Level: 2}).Allows(wire.MetaRevokeKey) == nil {
		t.Error("feature level 2 allows the revocation of a key")
	}
}
