package wire

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
)

// recordVersion is the version byte of all formats in this file and of commands.
// A format that changes gets a number of its own.
const recordVersion = 1

// Size limits of metadata fields, in bytes. Decoders enforce them, so callers must validate a
// record before they encode it.
const (
	maxCluster = 256
	maxAddress = 1024
	maxRelease = 256
	maxZone    = 256
	maxText    = 4096
)

// MaxFounders is the largest number of nodes that may form a cluster together:
// all of them become voters of the meta group.
const MaxFounders = 5

// Formation is the agreement of a cluster's founding members. It never changes.
type Formation struct {
	ClusterID api.ClusterID
	Cluster   string    // name
	Level     uint64    // initial feature level; 0 means 1
	Members   []Founder // sorted by node id; all are metadata voters
}

// Founder is a node in the cluster's initial member list.
type Founder struct {
	Node    string
	Disk    api.DiskID // zero: the node was absent, and is admitted with the first disk that it presents
	Address string
	Zone    string
}

// Replica returns the raft id of a founder's metadata replica: its position in Members, from 1. It
// returns 0 for other nodes.
func (f *Formation) Replica(node string) uint64 {
	for i, m := range f.Members {
		if m.Node == node {
			return uint64(i) + 1
		}
	}
	return 0
}

// Proposer returns the founder that proposed the cluster: the first one that was present.
func (f *Formation) Proposer() Founder {
	for _, m := range f.Members {
		if !m.Disk.IsZero() {
			return m
		}
	}
	return Founder{}
}

// AppendFormation appends the stored form of f, whose members must be in order.
func AppendFormation(dst []byte, f *Formation) []byte {
	dst = append(dst, recordVersion)
	dst = append(dst, f.ClusterID[:]...)
	dst = AppendString(dst, f.Cluster)
	dst = AppendUvarint(dst, f.Level)
	dst = AppendUvarint(dst, uint64(len(f.Members)))
	for _, m := range f.Members {
		dst = appendFounder(dst, &m)
	}
	return dst
}

// DecodeFormation is the inverse of AppendFormation. It refuses members that are
// out of order or named twice.
func DecodeFormation(b []byte) (Formation, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Formation{}, fmt.Errorf("formation: %w", err)
	}
	f := Formation{ClusterID: r.Array16("cluster id"), Cluster: r.String("cluster", maxCluster), Level: r.Uvarint("level")}
	f.Members = make([]Founder, r.Count("members", 19))
	for i := range f.Members {
		m := &f.Members[i]
		*m = readFounder(r)
		if i > 0 && m.Node <= f.Members[i-1].Node {
			r.Fail("member node", "not in order")
		}
	}
	if err := r.Done(); err != nil {
		return Formation{}, fmt.Errorf("formation: %w", err)
	}
	return f, nil
}

// Lease is the cluster's record of a live incarnation.
type Lease struct {
	Disk        api.DiskID
	Incarnation api.Incarnation
	Address     string // URL that answered as this incarnation
	Version     string // release
	Zone        string
	Levels      api.Levels // supported by the release
	Draining    bool
	// Crashed means that the node's previous lease was not withdrawn: the previous run ended abruptly,
	// or the lease expired.
	Crashed bool
}

// Bits of a lease's flags.
const (
	leaseDraining = 1 << iota
	leaseCrashed
	leaseFlags = 1<<iota - 1
)

// AppendLease appends the stored form of l.
func AppendLease(dst []byte, l *Lease) []byte { return appendLease(append(dst, recordVersion), l) }

// DecodeLease is the inverse of AppendLease.
func DecodeLease(b []byte) (Lease, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Lease{}, fmt.Errorf("lease: %w", err)
	}
	l := readLease(r)
	if err := r.Done(); err != nil {
		return Lease{}, fmt.Errorf("lease: %w", err)
	}
	return l, nil
}

func appendLevels(dst []byte, l api.Levels) []byte {
	return AppendUvarint(AppendUvarint(dst, l.Min), l.Max)
}

func readLevels(r *Reader) api.Levels {
	return api.Levels{Min: r.Uvarint("lowest level"), Max: r.Uvarint("highest level")}
}

func appendLease(dst []byte, l *Lease) []byte {
	dst = append(dst, l.Disk[:]...)
	dst = AppendIncarnation(dst, l.Incarnation)
	dst = AppendString(dst, l.Address)
	dst = AppendString(dst, l.Version)
	dst = AppendString(dst, l.Zone)
	dst = appendLevels(dst, l.Levels)
	var flags byte
	if l.Draining {
		flags |= leaseDraining
	}
	if l.Crashed {
		flags |= leaseCrashed
	}
	return append(dst, flags)
}

func readLease(r *Reader) Lease {
	l := Lease{
		Disk:        r.Array16("disk"),
		Incarnation: r.Incarnation("incarnation"),
		Address:     r.String("address", maxAddress),
		Version:     r.String("release", maxRelease),
		Zone:        r.String("zone", maxZone),
		Levels:      readLevels(r),
	}
	flags := r.Byte("flags of a lease")
	if flags&^leaseFlags != 0 {
		r.Fail("flags of a lease", fmt.Sprintf("unknown bits in %#x", flags))
	}
	l.Draining = flags&leaseDraining != 0
	l.Crashed = flags&leaseCrashed != 0
	return l
}

// Member is a node of the cluster, alive or not.
type Member struct {
	Node      string
	Disk      api.DiskID // zero while the member waits for a replacement disk
	Address   string     // of its last lease, or of the member list before the first
	Zone      string
	Replica   uint64          // raft id in the meta group
	Voter     bool            // of the meta group
	Promoting bool            // being promoted to voter
	Last      api.Incarnation // newest incarnation that was granted a lease; zero: none
	Left      bool            // Last withdrew its lease and gets no other
	Levels    api.Levels      // supported by Last

	// These fields need LevelScale. A Roster omits them.
	Demoting bool // being demoted to learner; may still be a voter
	Leaving  bool // it is being removed: its replicas and its vote move to other nodes
	Retired  bool // it is leaving and no group needs it: it shuts down
}

// WillVote reports whether the member votes on the metadata after the change under way.
func (m Member) WillVote() bool { return (m.Voter || m.Promoting) && !m.Demoting }

// AppendMember appends the stored form of m.
func AppendMember(dst []byte, m *Member) []byte {
	if !m.Demoting && !m.Leaving && !m.Retired {
		return appendMember(append(dst, recordVersion), m)
	}
	dst = appendMember(append(dst, scaleVersion), m)
	return AppendBool(AppendBool(AppendBool(dst, m.Demoting), m.Leaving), m.Retired)
}

func appendMember(dst []byte, m *Member) []byte {
	dst = AppendString(dst, m.Node)
	dst = append(dst, m.Disk[:]...)
	dst = AppendString(dst, m.Address)
	dst = AppendString(dst, m.Zone)
	dst = AppendUvarint(dst, m.Replica)
	dst = AppendBool(dst, m.Voter)
	dst = AppendBool(dst, m.Promoting)
	dst = AppendIncarnation(dst, m.Last)
	return appendLevels(AppendBool(dst, m.Left), m.Levels)
}

func readMember(r *Reader) Member {
	return Member{
		Node:      r.String("node", api.MaxNode),
		Disk:      r.Array16("disk"),
		Address:   r.String("address", maxAddress),
		Zone:      r.String("zone", maxZone),
		Replica:   r.Uvarint("replica"),
		Voter:     r.Bool("voter"),
		Promoting: r.Bool("promoting"),
		Last:      r.Incarnation("incarnation"),
		Left:      r.Bool("left"),
		Levels:    readLevels(r),
	}
}

// DecodeMember is the inverse of AppendMember.
func DecodeMember(b []byte) (Member, error) {
	r := NewReader(b)
	version, err := readVersionUpTo(r, scaleVersion)
	if err != nil {
		return Member{}, fmt.Errorf("member: %w", err)
	}
	m := readMember(r)
	if version >= scaleVersion {
		m.Demoting = r.Bool("demoting")
		m.Leaving = r.Bool("leaving")
		m.Retired = r.Bool("retired")
	}
	if err := r.Done(); err != nil {
		return Member{}, fmt.Errorf("member: %w", err)
	}
	return m, nil
}

// Table is a table and where its replicas are.
type Table struct {
	ID       api.TableID
	Name     string
	Wanted   int       // requested replica count; 0: the default for the cluster's size
	First    []uint64  // raft ids of the initial configuration
	Settled  uint64    // log index up to which Replicas reflects the group's configuration
	Replicas []Replica // sorted by id
	Reason   Reason    // cause of the move in progress; needs LevelScale
	History  History   // needs Level3

	TableMarks
}

// Replica is one copy of a table. Its id is never reused.
type Replica struct {
	Node    string
	ID      uint64 // raft id
	Voter   bool   // false: a current or future learner that will be promoted
	Leaving bool   // removed once the table can spare the replica
}

// Replica returns the node's replica. If two are listed, it returns the newer: the older was lost
// with its disk.
func (t *Table) Replica(node string) (Replica, bool) {
	for _, r := range slices.Backward(t.Replicas) {
		if r.Node == node {
			return r, true
		}
	}
	return Replica{}, false
}

// Stays returns the number of replicas that are not leaving.
func (t *Table) Stays() int {
	n := 0
	for _, r := range t.Replicas {
		if !r.Leaving {
			n++
		}
	}
	return n
}

// Moving reports whether a replica is being added or removed.
func (t *Table) Moving() bool {
	return slices.ContainsFunc(t.Replicas, func(r Replica) bool { return r.Leaving || !r.Voter })
}

// Route returns the nodes whose replicas are leaving, and those whose replicas are arriving.
func (t *Table) Route() (from, to []string) {
	for _, r := range t.Replicas {
		switch {
		case r.Leaving:
			from = append(from, r.Node)
		case !r.Voter:
			to = append(to, r.Node)
		}
	}
	slices.Sort(from)
	slices.Sort(to)
	return from, to
}

// Moves describes the table's leaving and arriving replicas, as "from a, to d".
func (t *Table) Moves() string {
	var parts []string
	for _, r := range t.Replicas {
		switch {
		case r.Leaving:
			parts = append(parts, "from "+r.Node)
		case !r.Voter:
			parts = append(parts, "to "+r.Node)
		}
	}
	return strings.Join(parts, ", ")
}

// AppendTable appends the stored form of t.
func AppendTable(dst []byte, t *Table) []byte {
	if t.Restore != (api.RestoreMark{}) {
		dst = appendTable(append(dst, restoreVersion), t)
		dst = appendMarks(append(dst, byte(t.Reason)), t)
		return appendRestoreMark(dst, t.Restore)
	}
	if t.TableMarks != (TableMarks{}) {
		return appendMarks(append(appendTable(append(dst, marksVersion), t), byte(t.Reason)), t)
	}
	if t.History.On {
		return appendHistory(append(appendTable(append(dst, historyVersion), t), byte(t.Reason)), t.History)
	}
	if t.Reason == ReasonOperator {
		return appendTable(append(dst, recordVersion), t)
	}
	return append(appendTable(append(dst, scaleVersion), t), byte(t.Reason))
}

func appendTable(dst []byte, t *Table) []byte {
	dst = AppendUvarint(dst, uint64(t.ID))
	dst = AppendString(dst, t.Name)
	dst = AppendUvarint(dst, uint64(t.Wanted))
	dst = appendIDs(dst, t.First)
	dst = AppendUvarint(dst, t.Settled)
	dst = AppendUvarint(dst, uint64(len(t.Replicas)))
	for _, r := range t.Replicas {
		dst = AppendString(dst, r.Node)
		dst = AppendUvarint(dst, r.ID)
		dst = AppendBool(dst, r.Voter)
		dst = AppendBool(dst, r.Leaving)
	}
	return dst
}

// DecodeTable is the inverse of AppendTable.
func DecodeTable(b []byte) (Table, error) {
	r := NewReader(b)
	version, err := readVersionUpTo(r, restoreVersion)
	if err != nil {
		return Table{}, fmt.Errorf("table: %w", err)
	}
	t := Table{ID: api.TableID(r.Uvarint("id")), Name: r.String("name", api.MaxTable), Wanted: readWanted(r)}
	t.First = r.ids("first replica")
	t.Settled = r.Uvarint("settled position")
	t.Replicas = make([]Replica, r.Count("replicas", 4))
	for i := range t.Replicas {
		t.Replicas[i] = Replica{
			Node:    r.String("replica node", api.MaxNode),
			ID:      r.Uvarint("replica id"),
			Voter:   r.Bool("replica voter"),
			Leaving: r.Bool("replica leaving"),
		}
	}
	if version >= scaleVersion {
		t.Reason = readReason(r)
	}
	switch version {
	case historyVersion:
		t.History = readHistory(r)
	case marksVersion:
		readMarks(r, &t)
	case restoreVersion:
		readMarks(r, &t)
		t.Restore = readRestoreMark(r)
	}
	if err := r.Done(); err != nil {
		return Table{}, fmt.Errorf("table: %w", err)
	}
	return t, nil
}

// checkVersion reads a version byte and refuses one that is not known here.
func checkVersion(r *Reader) error {
	_, err := readVersionUpTo(r, recordVersion)
	return err
}

// readVersionUpTo reads the version of a record whose later versions append fields.
func readVersionUpTo(r *Reader, newest byte) (byte, error) {
	v := r.Byte("version")
	switch {
	case r.Err() != nil:
		return 0, r.Err()
	case v < recordVersion || v > newest:
		return 0, fmt.Errorf("version %d: %w, which knows %d", v, ErrNewer, newest)
	}
	return v, nil
}

func readWanted(r *Reader) int {
	n := r.Uvarint("wanted replicas")
	if n > api.MaxReplicas {
		r.Fail("wanted replicas", fmt.Sprintf("%d, the limit is %d", n, api.MaxReplicas))
		return 0
	}
	return int(n)
}
