package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

// LevelScale is the feature level of node removal, replica counts and the balancer.
const LevelScale = 2

// scaleVersion is the version of a member or table record that uses a field of LevelScale.
// All other records keep recordVersion, which releases of level 1 read.
const scaleVersion = 2

// Level returns the lowest feature level at which a command of this kind may enter the log.
func (k MetaKind) Level() uint64 {
	if k >= MetaCreateClosedTable {
		return Level5
	}
	if k >= MetaKeys {
		return Level4
	}
	if k > MetaSetBalancing {
		return Level3
	}
	if k >= MetaPlaceReplicas {
		return LevelScale
	}
	return 1
}

// Reason is the cause of a change of a table's replicas.
type Reason uint8

// The reasons. Their numbers are stored: append only.
const (
	ReasonOperator Reason = iota // a move, a replica count or a replaced disk
	ReasonRemoval                // a node is being removed
	ReasonRepair                 // a node is dead, or too full for an incoming replica
	ReasonCount                  // the table has fewer replicas than it should
	ReasonZones                  // the replicas can spread over more zones
	ReasonLoad                   // the nodes are loaded unevenly
)

// Public returns the reason as the API names it.
func (r Reason) Public() api.MoveReason {
	return [...]api.MoveReason{api.MoveOperator, api.MoveRemoval, api.MoveRepair, api.MoveCount, api.MoveZones, api.MoveLoad}[r]
}

// MoveReason returns the reason for the table's move, or "" if it is not moving.
func (t *Table) MoveReason() api.MoveReason {
	if !t.Moving() {
		return ""
	}
	return t.Reason.Public()
}

// Optional reports whether a change for this reason can wait for the end of a roll.
func (r Reason) Optional() bool { return r >= ReasonCount }

func readReason(r *Reader) Reason {
	reason := Reason(r.Byte("reason"))
	if reason > ReasonLoad {
		r.Fail("reason", fmt.Sprintf("unknown: %d", reason))
		return 0
	}
	return reason
}

// Placement names all nodes that are to hold a table.
type Placement struct {
	Table  api.TableID
	Wanted int // the table's Wanted from then on
	Nodes  []string
	Reason Reason
}

// Balancing holds the settings of the balancer. The zero value is the default.
type Balancing struct {
	Off         bool
	RepairAfter time.Duration // 0: api.DefaultRepairAfter
}

// AppendBalancing appends the stored form of b.
func AppendBalancing(dst []byte, b *Balancing) []byte {
	return appendBalancing(append(dst, recordVersion), b)
}

// DecodeBalancing is the inverse of AppendBalancing.
func DecodeBalancing(b []byte) (Balancing, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Balancing{}, fmt.Errorf("balancer settings: %w", err)
	}
	s := readBalancing(r)
	if err := r.Done(); err != nil {
		return Balancing{}, fmt.Errorf("balancer settings: %w", err)
	}
	return s, nil
}

func appendBalancing(dst []byte, b *Balancing) []byte {
	return AppendUvarint(AppendBool(dst, b.Off), millis(b.RepairAfter))
}

func readBalancing(r *Reader) Balancing {
	return Balancing{Off: r.Bool("off"), RepairAfter: r.millis("repair after")}
}

// appendScale appends the fields of a command of LevelScale.
func appendScale(dst []byte, c *MetaCommand) []byte {
	switch c.Kind { //nolint:exhaustive // the others have their fields in AppendMetaCommand
	case MetaPlaceReplicas:
		dst = AppendUvarint(AppendUvarint(dst, c.Layout), uint64(len(c.Placements)))
		for _, p := range c.Placements {
			dst = AppendUvarint(AppendUvarint(dst, uint64(p.Table)), uint64(p.Wanted))
			dst = append(appendTexts(dst, p.Nodes), byte(p.Reason))
		}
	case MetaSetVoters, MetaRetireNodes, MetaForgetNodes, MetaKeepNodes:
		dst = appendTexts(AppendUvarint(dst, c.Layout), c.Nodes)
	case MetaRemoveNodes:
		dst = AppendBool(appendTexts(AppendUvarint(dst, c.Layout), c.Nodes), c.Dead)
	case MetaSetBalancing:
		dst = appendBalancing(AppendUvarint(dst, c.Layout), &c.Balancing)
	}
	return dst
}

func readScale(r *Reader, c *MetaCommand) {
	c.Layout = r.Uvarint("layout")
	switch c.Kind { //nolint:exhaustive // the others are read in DecodeMetaCommand
	case MetaPlaceReplicas:
		c.Placements = make([]Placement, r.Count("placements", 4))
		for i := range c.Placements {
			c.Placements[i] = Placement{Table: api.TableID(r.Uvarint("table")), Wanted: readWanted(r), Nodes: readNodes(r), Reason: readReason(r)}
		}
	case MetaSetVoters, MetaRetireNodes, MetaForgetNodes, MetaKeepNodes:
		c.Nodes = readNodes(r)
	case MetaRemoveNodes:
		c.Nodes = readNodes(r)
		c.Dead = r.Bool("dead")
	case MetaSetBalancing:
		c.Balancing = readBalancing(r)
	}
}

func readNodes(r *Reader) []string {
	nodes := make([]string, r.Count("nodes", 1))
	for i := range nodes {
		nodes[i] = r.String("node", api.MaxNode)
	}
	return nodes
}
