package probed

import (
	"cmp"
	"strconv"
	"time"

	"tidal/roll/pending"
)

// State is the condition of a node. The first four are also states of tidal's own nodes.
type State string

// These are the states. Only the screen of top has Stale, Asking and Restarting.
const (
	Serving    State = "serving"
	NotReady   State = "not-ready"
	Down       State = "down"       // The probe incarnation is refused, or gets a negative answer.
	Stale      State = "stale"      // The next answer is overdue.
	Unknown    State = "unknown"    // The probe incarnation or ready cannot run, or cannot reach the node for a cause such as TLS or a timeout.
	Asking     State = "asking"     // The first answer has not come yet.
	Restarting State = "restarting" // A running roll has taken it out of service.
)

// Probe names a probe by its key in the recipe.
type Probe string

// These are the probes that a look at a node runs.
const (
	Incarnation Probe = "incarnation"
	Ready       Probe = "ready"
	Version     Probe = "version"
	Group       Probe = "group"
	Leader      Probe = "leader"
	Lag         Probe = "lag"
	Safe        Probe = "safe"
	Outdated    Probe = "outdated"
	Certificate Probe = "tls.served"
	MemberPorts Probe = "check_member_ports"
)

// Cluster is the state of all nodes at one moment.
type Cluster struct {
	Name    string    `json:"cluster"`
	Time    time.Time `json:"time"`
	Quorum  int       `json:"quorum"`
	LagUnit string    `json:"lag_unit,omitempty"` // It is empty if the recipe has no probe lag.
	Nodes   []Node    `json:"nodes"`
	// CanLose is the number of further nodes that may fail before writes stop, whichever they are. It is nil if that is
	// unknown, and also if writes have stopped.
	CanLose *int `json:"can_lose,omitempty"`

	// Unlisted has the members that the recipe lacks. Only a built-in profile finds them.
	Unlisted []Member `json:"unlisted_members,omitempty"`
	// RouteFailure is set if a request through the applications' address fails. The JSON has it as a finding.
	RouteFailure string `json:"-"`
}

// Member is a member of a cluster, as the system describes it. What the system does not tell is empty.
type Member struct {
	Name string `json:"name,omitempty"`
	Host string `json:"host,omitempty"`
	Port string `json:"port,omitempty"`
}

// Node holds the latest answers of the probes about one node.
//
// A value can be missing for two reasons. If its probe should have given it, Unknown has the cause,
// and people see "?". If the recipe has no such probe, or the node is down, they see "-". All texts
// come from other programs, so they must be escaped for a terminal.
type Node struct {
	Node        string     `json:"node"`
	State       State      `json:"state"`
	Why         string     `json:"why,omitempty"`
	Reachable   bool       `json:"reachable"`
	Address     string     `json:"address"`
	Zone        string     `json:"zone,omitempty"`
	Group       string     `json:"group,omitempty"`
	Role        string     `json:"role,omitempty"`
	Version     string     `json:"version,omitempty"`
	Incarnation string     `json:"incarnation,omitempty"`
	Lag         *float64   `json:"lag,omitempty"`
	Expires     *time.Time `json:"certificate_expires,omitempty"`
	// Database is set for a member of etcd.
	Database *Database `json:"database,omitempty"`

	// SystemRole is Role in the system's own words, such as "sync standby". Alarm is a fault that
	// clients feel although the node serves. Only a built-in profile sets these two.
	SystemRole string `json:"system_role,omitempty"`
	Alarm      string `json:"alarm,omitempty"`
	// Outdated says why the node needs a restart in order to apply a change. Procedure is set if no roll
	// can do that, and says what can.
	Outdated  string `json:"outdated,omitempty"`
	Procedure string `json:"outdated_procedure,omitempty"`

	// PendingChanges lists what the node's restart would load, and a roll would have to name. RewrittenFiles may have such
	// changes too, and ChangesUnknown says what tidal could not read.
	PendingChanges []pending.Change `json:"pending_changes,omitempty"`
	RewrittenFiles []string         `json:"rewritten_files,omitempty"`
	ChangesUnknown string           `json:"changes_unknown,omitempty"`

	// MayStop is nil if the answer is unknown. WhyNotStop explains both nil and false.
	MayStop    *bool            `json:"may_stop"`
	WhyNotStop string           `json:"why_not_stop,omitempty"`
	Unknown    map[Probe]string `json:"unknown,omitempty"`

	// NeedsConsent is set if only an outage or a loss forbids the stop, which a flag of a roll can accept.
	NeedsConsent bool `json:"-"`
	// IsBarred is set if the state is Unknown because of TLS, a name without an address, or a timeout.
	IsBarred bool `json:"-"`
	// Silence is the failure of the probe Incarnation, or nil.
	Silence error `json:"-"`
	// Unsupported says why the profile cannot judge the node at all.
	Unsupported string `json:"-"`

	// ExpiringMemberPort is the address between members that serves the certificate of Expires, if one does.
	ExpiringMemberPort string `json:"-"`

	ExpiresSoon bool          `json:"-"`
	Unsafe      bool          `json:"-"` // The probe safe is the one that forbids the stop.
	Age         time.Duration `json:"-"` // It is the time since the answer that State comes from.
}

// Database is the size of a node's data, with the size at which the cluster stops taking writes.
type Database struct {
	Bytes      int64 `json:"bytes"`
	QuotaBytes int64 `json:"quota_bytes,omitempty"` // It is 0 if there is no quota, or if it is unknown.
}

// Serving counts the nodes that are ready.
func (c *Cluster) Serving() int {
	count := 0
	for i := range c.Nodes {
		if c.Nodes[i].State == Serving {
			count++
		}
	}
	return count
}

// IsSilent reports whether the probes have run, and have got no answer from the node.
func (n *Node) IsSilent() bool { return n.State == Down || n.IsBarred }

// IsUnknown reports whether a probe's value is unknown. The first expiry is known only if that of every port is.
func (n *Node) IsUnknown(probe Probe) bool {
	lacksMemberPort := probe == Certificate && n.Unknown[MemberPorts] != ""
	return n.Unknown[probe] != "" || lacksMemberPort
}

// Cell returns the text of a probe's value for a table: the value, "?" or "-".
func (n *Node) Cell(probe Probe, value string) string {
	switch {
	case n.IsUnknown(probe) || (value == "" && n.State == Unknown):
		return "?"
	case value == "":
		return "-"
	}
	return value
}

// RoleText returns the role for people, in the system's own words if those are known.
func (n *Node) RoleText() string { return cmp.Or(n.SystemRole, n.Role) }

// LagText returns the exact lag with its unit, such as "12 entries", or "" if there is none.
func (n *Node) LagText(unit string) string {
	if n.Lag == nil {
		return ""
	}
	if singular, isCounted := map[string]string{"entries": "entry", "bytes": "byte"}[unit]; isCounted && *n.Lag == 1 {
		unit = singular
	}
	return strconv.FormatFloat(*n.Lag, 'f', -1, 64) + " " + unit
}

// StopText says whether the node may stop now, with the reason unless it may.
func (n *Node) StopText() string {
	switch {
	case n.MayStop == nil:
		return "? " + n.WhyNotStop
	case *n.MayStop:
		return "yes"
	}
	return "no: " + n.WhyNotStop
}
