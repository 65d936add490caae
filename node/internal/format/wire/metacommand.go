package wire

import (
	"fmt"
	"strconv"

	"tidal/node/api"
)

// MetaKind is the operation of a MetaCommand.
type MetaKind uint8

// The kinds. Their numbers are in the log: append only.
const (
	MetaGrantLease MetaKind = iota + 1
	MetaDrainLease
	MetaExpireLease
	MetaWithdrawLease
	MetaCreateTable
	MetaDropTable
	MetaAdmitNode
	MetaReplaceDisk
	MetaMoveReplica
	MetaSettleTable
	MetaChangeRoll
	MetaRevoke
	MetaRotate
	MetaNoteDisk
	MetaRaiseLevel

	MetaPlaceReplicas // the first of LevelScale
	MetaSetVoters
	MetaRemoveNodes
	MetaKeepNodes
	MetaRetireNodes
	MetaForgetNodes
	MetaSetBalancing

	MetaCreateHistoryTable
	MetaSetHistory
	MetaRevokeKey
	MetaSetAccess
	MetaRegistry

	MetaKeys // the first of Level4
	MetaReach
	MetaSetReadOnly
	MetaReserve
	MetaSetLimits
	MetaSetDefaults
	MetaSetZones

	MetaCreateClosedTable // the first of Level5
	MetaSetRestoreMark
)

// String returns the kind's name, as in logs.
func (k MetaKind) String() string {
	names := [...]string{
		MetaGrantLease:    "grant-lease",
		MetaDrainLease:    "drain-lease",
		MetaExpireLease:   "expire-lease",
		MetaWithdrawLease: "withdraw-lease",
		MetaCreateTable:   "create-table",
		MetaDropTable:     "drop-table",
		MetaAdmitNode:     "admit-node",
		MetaReplaceDisk:   "replace-disk",
		MetaMoveReplica:   "move-replica",
		MetaSettleTable:   "settle-table",
		MetaChangeRoll:    "change-roll",
		MetaRevoke:        "revoke",
		MetaRotate:        "rotate",
		MetaNoteDisk:      "note-disk",
		MetaRaiseLevel:    "raise-level",
		MetaPlaceReplicas: "place-replicas",
		MetaSetVoters:     "set-voters",
		MetaRemoveNodes:   "remove-nodes",
		MetaKeepNodes:     "keep-nodes",
		MetaRetireNodes:   "retire-nodes",
		MetaForgetNodes:   "forget-nodes",
		MetaSetBalancing:  "set-balancing",

		MetaCreateHistoryTable: "create-history-table",
		MetaSetHistory:         "set-history",
		MetaRevokeKey:          "revoke-key",
		MetaSetAccess:          "set-access",
		MetaRegistry:           "registry",
		MetaKeys:               "keys",
		MetaReach:              "reach",
		MetaSetReadOnly:        "set-read-only",
		MetaSetLimits:          "set-limits",
		MetaReserve:            "reserve",
		MetaSetDefaults:        "set-defaults",
		MetaSetZones:           "set-zones",
		MetaCreateClosedTable:  "create-closed-table",
		MetaSetRestoreMark:     "set-restore-mark",
	}
	if k > 0 && int(k) < len(names) {
		return names[k]
	}
	return "kind" + strconv.Itoa(int(k))
}

// MetaCommand is an entry of the metadata's log. Commands are idempotent.
type MetaCommand struct {
	Kind MetaKind
	ID   api.RequestID // matches the result to the waiting proposer

	Lease       Lease           // grant
	Incarnation api.Incarnation // drain, expire, withdraw
	Draining    bool            // drain: the new value of Lease.Draining
	Name        string          // create, drop: of the table
	Wanted      int             // create: replicas asked for; 0: the default
	Nodes       []string        // create: nodes of the replicas; also for set-voters and the *-nodes kinds
	Table       api.TableID     // drop, move, settle; settle may name the meta group

	Joiner   Founder  // admit: the joining node and its disk
	Known    bool     // admit: only if the node id belongs to a member
	Node     string   // replace: the node that lost its disk
	From, To string   // move: nodes
	Index    uint64   // settle: position of the group's log
	Voters   []uint64 // settle: the configuration applied there
	Learners []uint64 // settle, likewise

	Roll       RollCommand     // change-roll
	Revocation Revocation      // revoke, revoke-key
	Registry   RegistryCommand // registry
	Keys       KeysCommand     // keys
	Rotation   Rotation        // rotate: the new state
	Seen       Sighting        // note-disk: the disk's progress
	Level      uint64          // raise-level

	Layout     uint64      // all kinds of LevelScale: the layout that the command was planned on
	Placements []Placement // place-replicas
	Dead       bool        // remove-nodes: the nodes are down
	Balancing  Balancing   // set-balancing

	History History      // create-history-table, which has the fields of create; set-history, which has those of drop
	Access  AccessChange // set-access

	Reached  []api.Reached    // reach
	ReadOnly bool             // set-read-only, which has the fields of drop
	Limits   api.LimitsChange // set-limits, likewise
	Zones    api.Zones        // set-zones, likewise

	Defaults api.DefaultsChange // set-defaults

	// Restore belongs to set-restore-mark, which has the fields of drop, and to create-closed-table,
	// which has those of create and an optional History.
	Restore api.RestoreMark
}

// AppendMetaCommand appends the stored form of c: the fields of its kind alone.
func AppendMetaCommand(dst []byte, c *MetaCommand) []byte {
	dst = append(dst, byte(c.Kind), recordVersion)
	dst = append(dst, c.ID[:]...)
	switch c.Kind {
	case MetaGrantLease:
		dst = appendLease(dst, &c.Lease)
	case MetaDrainLease:
		dst = AppendBool(AppendIncarnation(dst, c.Incarnation), c.Draining)
	case MetaExpireLease, MetaWithdrawLease:
		dst = AppendIncarnation(dst, c.Incarnation)
	case MetaCreateTable, MetaCreateHistoryTable, MetaDropTable, MetaSetHistory, MetaSetReadOnly, MetaSetLimits, MetaSetZones,
		MetaCreateClosedTable, MetaSetRestoreMark:
		dst = appendTableCommand(dst, c)
	case MetaAdmitNode, MetaReplaceDisk, MetaMoveReplica, MetaSettleTable:
		dst = appendReshape(dst, c)
	case MetaChangeRoll:
		dst = appendRollCommand(dst, &c.Roll)
	case MetaRevoke:
		dst = appendRevocation(dst, &c.Revocation)
	case MetaRevokeKey:
		dst = appendKeyRevocation(dst, &c.Revocation)
	case MetaSetAccess:
		dst = appendAccessChange(dst, &c.Access)
	case MetaRegistry:
		dst = appendRegistryCommand(dst, &c.Registry)
	case MetaKeys:
		dst = appendKeysCommand(dst, &c.Keys)
	case MetaReach, MetaReserve:
		dst = appendReached(dst, c.Reached)
	case MetaSetDefaults:
		dst = appendDefaultsChange(dst, &c.Defaults)
	case MetaRotate:
		dst = appendRotation(dst, &c.Rotation)
	case MetaNoteDisk:
		dst = appendSighting(dst, &c.Seen)
	case MetaRaiseLevel:
		dst = AppendUvarint(dst, c.Level)
	case MetaPlaceReplicas, MetaSetVoters, MetaRemoveNodes, MetaKeepNodes, MetaRetireNodes, MetaForgetNodes, MetaSetBalancing:
		dst = appendScale(dst, c)
	}
	return dst
}

// DecodeMetaCommand is the inverse of AppendMetaCommand. The error names the
// field that is wrong, or wraps ErrNewer.
func DecodeMetaCommand(b []byte) (MetaCommand, error) {
	r := NewReader(b)
	c := MetaCommand{Kind: MetaKind(r.Byte("kind"))}
	if err := checkVersion(r); err != nil {
		return MetaCommand{}, fmt.Errorf("meta command: %w", err)
	}
	c.ID = r.Array16("request id")
	switch c.Kind {
	case MetaGrantLease:
		c.Lease = readLease(r)
	case MetaDrainLease:
		c.Incarnation = r.Incarnation("incarnation")
		c.Draining = r.Bool("draining")
	case MetaExpireLease, MetaWithdrawLease:
		c.Incarnation = r.Incarnation("incarnation")
	case MetaCreateTable, MetaCreateHistoryTable, MetaDropTable, MetaSetHistory, MetaSetReadOnly, MetaSetLimits, MetaSetZones,
		MetaCreateClosedTable, MetaSetRestoreMark:
		readTableCommand(r, &c)
	case MetaAdmitNode, MetaReplaceDisk, MetaMoveReplica, MetaSettleTable:
		readReshape(r, &c)
	case MetaChangeRoll:
		c.Roll = readRollCommand(r)
	case MetaRevoke:
		c.Revocation = readRevocation(r)
	case MetaRevokeKey:
		c.Revocation = readKeyRevocation(r)
	case MetaSetAccess:
		c.Access = readAccessChange(r)
	case MetaRegistry:
		c.Registry = readRegistryCommand(r)
	case MetaKeys:
		c.Keys = readKeysCommand(r)
	case MetaReach, MetaReserve:
		c.Reached = readReached(r)
	case MetaSetDefaults:
		c.Defaults = readDefaultsChange(r)
	case MetaRotate:
		c.Rotation = readRotation(r)
	case MetaNoteDisk:
		c.Seen = readSighting(r)
	case MetaRaiseLevel:
		c.Level = r.Uvarint("level")
	case MetaPlaceReplicas, MetaSetVoters, MetaRemoveNodes, MetaKeepNodes, MetaRetireNodes, MetaForgetNodes, MetaSetBalancing:
		readScale(r, &c)
	default:
		return MetaCommand{}, fmt.Errorf("meta command: kind %d: %w", c.Kind, ErrNewer)
	}
	if err := r.Done(); err != nil {
		return MetaCommand{}, fmt.Errorf("meta command: %s: %w", c.Kind, err)
	}
	return c, nil
}

// CreatesTable reports whether a command of this kind creates a table.
func (k MetaKind) CreatesTable() bool {
	return k == MetaCreateTable || k == MetaCreateHistoryTable || k == MetaCreateClosedTable
}

func (k MetaKind) hasRestoreMark() bool { return k == MetaCreateClosedTable || k == MetaSetRestoreMark }

func (k MetaKind) hasHistory() bool { return k == MetaCreateHistoryTable || k == MetaSetHistory }

// appendTableCommand appends the fields of a command that creates, drops or changes a table.
func appendTableCommand(dst []byte, c *MetaCommand) []byte {
	dst = AppendString(dst, c.Name)
	if c.Kind.CreatesTable() {
		dst = appendTexts(AppendUvarint(dst, uint64(c.Wanted)), c.Nodes)
	} else {
		dst = AppendUvarint(dst, uint64(c.Table))
	}
	if c.Kind.hasHistory() {
		dst = appendHistory(dst, c.History)
	}
	if c.Kind == MetaSetReadOnly {
		dst = AppendBool(dst, c.ReadOnly)
	}
	if c.Kind == MetaSetLimits {
		dst = appendLimitsChange(dst, c.Limits)
	}
	if c.Kind == MetaSetZones {
		dst = appendZones(dst, c.Zones)
	}
	if c.Kind == MetaCreateClosedTable {
		dst = appendOptionalHistory(dst, c.History)
	}
	if c.Kind.hasRestoreMark() {
		dst = appendRestoreMark(dst, c.Restore)
	}
	return dst
}

func readTableCommand(r *Reader, c *MetaCommand) {
	c.Name = r.String("name", api.MaxTable)
	if c.Kind.CreatesTable() {
		c.Wanted = readWanted(r)
		c.Nodes = readNodes(r)
	} else {
		c.Table = api.TableID(r.Uvarint("table"))
	}
	if c.Kind.hasHistory() {
		c.History = readHistory(r)
	}
	if c.Kind == MetaSetReadOnly {
		c.ReadOnly = r.Bool("read-only")
	}
	if c.Kind == MetaSetLimits {
		c.Limits = readLimitsChange(r)
	}
	if c.Kind == MetaSetZones {
		c.Zones = readZones(r)
	}
	if c.Kind == MetaCreateClosedTable {
		c.History = readOptionalHistory(r)
	}
	if c.Kind.hasRestoreMark() {
		c.Restore = readRestoreMark(r)
	}
}

// MetaAnswer is the result of a MetaCommand.
type MetaAnswer struct {
	Code    api.Code // "": success
	Message string   // error message for the client
	Changed bool     // false if the requested state already existed
	Table   api.TableID
	Replica uint64 // admit: raft id in the meta group
	Roll    uint64 // change-roll: the roll, and its epoch now
	Epoch   uint64
}

// Err returns the refusal as an *api.Error, or nil.
func (a *MetaAnswer) Err() error {
	if a.Code == "" {
		return nil
	}
	e := &api.Error{Code: a.Code, Message: a.Message}
	if a.Code == api.CodeNodeNotFound {
		e.Hint = api.NodesHint // hints are not sent
	}
	return e
}

// AppendMetaAnswer appends the sent form of a.
func AppendMetaAnswer(dst []byte, a *MetaAnswer) []byte {
	dst = append(dst, recordVersion)
	dst = AppendString(dst, string(a.Code))
	dst = AppendString(dst, a.Message)
	dst = AppendBool(dst, a.Changed)
	dst = AppendUvarint(dst, uint64(a.Table))
	dst = AppendUvarint(dst, a.Replica)
	return AppendUvarint(AppendUvarint(dst, a.Roll), a.Epoch)
}

// DecodeMetaAnswer is the inverse of AppendMetaAnswer.
func DecodeMetaAnswer(b []byte) (MetaAnswer, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return MetaAnswer{}, fmt.Errorf("meta answer: %w", err)
	}
	a := MetaAnswer{
		Code:    api.Code(r.String("code", maxText)),
		Message: r.String("message", maxText),
		Changed: r.Bool("changed"),
		Table:   api.TableID(r.Uvarint("table")),
		Replica: r.Uvarint("replica"),
		Roll:    r.Uvarint("roll"),
		Epoch:   r.Uvarint("epoch"),
	}
	if err := r.Done(); err != nil {
		return MetaAnswer{}, fmt.Errorf("meta answer: %w", err)
	}
	return a, nil
}
