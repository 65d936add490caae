package meta

import (
	"errors"
	"fmt"
	"iter"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Keys of the stored records. They are part of the disk format: add keys, never change them.
const (
	keyFormation   = "formation"
	keyNextTable   = "next/table"
	keyNextReplica = "next/replica"
	keyRotation    = "rotation"
	keyLevel       = "level"
	keyBalancing   = "balancing"
	prefixAccess   = "access/"
	prefixLease    = "lease/"
	prefixMember   = "member/"
	prefixTable    = "table/"
	prefixDead     = "dead/"
	prefixRoll     = "roll/"
	prefixRevoked  = "revoked/"
	prefixSeen     = "seen/"

	prefixRevokedKey = "revokedkey/"
	prefixEnrolled   = "enrolled/"
	keyTrust         = "trust"
	prefixPresented  = "presented/"
	keyKeyHistory    = "keyhistory"
	prefixReached    = "reached/"
	keyDefaults      = "defaults"
)

// counterVersion is the first byte of a counter's record.
const counterVersion = 1

// ErrFormed is returned by Genesis if the cluster has already formed.
var ErrFormed = errors.New("the cluster was formed before")

// Change is one record to store, or to delete if Value is nil.
type Change struct {
	Key, Value []byte
}

// State is the meta group's state.
type State struct {
	v *View // immutable; each change replaces it
}

// Load rebuilds a state from its records, in any order. Without records it returns the state of an
// unformed cluster. An error means that a record is corrupt or from a later release.
func Load(records iter.Seq2[[]byte, []byte]) (*State, error) {
	v := &View{}
	for k, value := range records {
		if err := v.load(string(k), value); err != nil {
			return nil, fmt.Errorf("meta record %q: %w", k, err)
		}
	}
	sortRevocations(v.Revoked)
	return &State{v: v}, nil
}

func (v *View) load(key string, value []byte) error {
	var err error
	switch {
	case key == keyFormation:
		v.Formation, err = wire.DecodeFormation(value)
	case key == keyNextTable:
		v.NextTable, err = decodeCounter(value)
	case key == keyNextReplica:
		v.NextReplica, err = decodeCounter(value)
	case key == keyBalancing:
		v.Balancing, err = wire.DecodeBalancing(value)
	case key == keyDefaults:
		v.Defaults, err = wire.DecodeDefaults(value)
	case key == keyLevel:
		v.Level, err = decodeCounter(value)
	case strings.HasPrefix(key, prefixMember):
		var m wire.Member
		m, err = wire.DecodeMember(value)
		v.putMember(m)
	case strings.HasPrefix(key, prefixLease):
		var l wire.Lease
		l, err = wire.DecodeLease(value)
		v.putLease(l)
	case strings.HasPrefix(key, prefixTable):
		var t wire.Table
		t, err = wire.DecodeTable(value)
		v.putTable(&t)
	case strings.HasPrefix(key, prefixAccess):
		err = v.loadAccess(value)
	case strings.HasPrefix(key, prefixReached):
		err = v.loadReached(strings.TrimPrefix(key, prefixReached), value)
	case strings.HasPrefix(key, prefixDead):
		err = v.loadDead(strings.TrimPrefix(key, prefixDead), value)
	case strings.HasPrefix(key, prefixRoll):
		err = v.loadRoll(strings.TrimPrefix(key, prefixRoll), value)
	case strings.HasPrefix(key, prefixSeen):
		var s wire.Sighting
		s, err = wire.DecodeSighting(value)
		v.putSeen(s)
	default:
		err = v.loadCertificates(key, value)
	}
	return err
}

// loadCertificates is load for the records about certificates.
func (v *View) loadCertificates(key string, value []byte) error {
	var err error
	switch {
	case key == keyTrust:
		v.Trust, err = wire.DecodeTrust(value)
	case strings.HasPrefix(key, prefixEnrolled):
		err = v.loadEnrolment(value)
	case strings.HasPrefix(key, prefixPresented):
		var p wire.Presented
		p, err = wire.DecodePresented(value)
		v.putPresented(p)
	case key == keyKeyHistory:
		v.KeyHistory, err = wire.DecodeKeyHistory(value)
	case key == keyRotation:
		v.Rotation, err = wire.DecodeRotation(value)
	case strings.HasPrefix(key, prefixRevoked):
		var r wire.Revocation
		r, err = wire.DecodeRevocation(value)
		v.Revoked = append(v.Revoked, r)
	case strings.HasPrefix(key, prefixRevokedKey):
		var r wire.Revocation
		r, err = wire.DecodeKeyRevocation(value)
		v.Revoked = append(v.Revoked, r)
	default:
		err = fmt.Errorf("of a kind %w", wire.ErrNewer)
	}
	return err
}

// Genesis initializes the state of a new cluster, and returns its records. It refuses a formation without
// a cluster id, with no or too many members, or with unsorted members.
func (s *State) Genesis(f wire.Formation) ([]Change, error) {
	if !s.v.Formation.ClusterID.IsZero() {
		return nil, ErrFormed
	}
	stored := wire.AppendFormation(nil, &f)
	f, err := wire.DecodeFormation(stored) // a deep copy, independent of the caller's
	switch {
	case err != nil:
		return nil, err
	case len(f.Members) == 0 || len(f.Members) > wire.MaxFounders:
		return nil, fmt.Errorf("formation: %d members: want 1 to %d", len(f.Members), wire.MaxFounders)
	case f.ClusterID.IsZero():
		return nil, errors.New("formation: no cluster id")
	}
	v := &View{
		Formation:   f,
		NextTable:   uint64(api.MetaGroup) + 1,
		NextReplica: uint64(len(f.Members)) + 1,
		Level:       max(f.Level, 1),
	}
	changes := []Change{
		{[]byte(keyFormation), stored},
		{[]byte(keyNextTable), appendCounter(v.NextTable)},
		{[]byte(keyNextReplica), appendCounter(v.NextReplica)},
		{[]byte(keyLevel), appendCounter(v.Level)},
	}
	for _, m := range f.Members {
		changes = append(changes, v.putMember(wire.Member{
			Node: m.Node, Disk: m.Disk, Address: m.Address, Zone: m.Zone,
			Replica: f.Replica(m.Node), Voter: true,
		}))
	}
	s.v = v
	return changes, nil
}

// View returns the current state.
func (s *State) View() *View { return s.v }

func appendCounter(n uint64) []byte { return wire.AppendUvarint([]byte{counterVersion}, n) }

func decodeCounter(b []byte) (uint64, error) {
	r := wire.NewReader(b)
	if version := r.Byte("version"); r.Err() == nil && version != counterVersion {
		return 0, fmt.Errorf("version %d: %w", version, wire.ErrNewer)
	}
	n := r.Uvarint("counter")
	return n, r.Done()
}
