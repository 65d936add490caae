package patroni

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// This file has the parts of Patroni's REST API that the profile reads.

// memberStatus is the page /patroni, on which a member reports what its PostgreSQL says just now.
type memberStatus struct {
	State         string `json:"state"`
	Role          string `json:"role"`
	StartTime     string `json:"postmaster_start_time"`
	ServerVersion int    `json:"server_version"`
	SystemID      string `json:"database_system_identifier"`
	Timeline      uint64 `json:"timeline"`
	StoreLastSeen int64  `json:"dcs_last_seen"` // in Unix seconds, by the member's clock
	Log           struct {
		Written  uint64 `json:"location"` // only on a primary
		Received uint64 `json:"received_location"`
		Replayed uint64 `json:"replayed_location"`
		IsPaused bool   `json:"paused"`
	} `json:"xlog"`
	Senders []sender `json:"replication"`
	// ReplicationState is a replica's own word, such as "streaming". Patroni 3.0.2 lacks it.
	ReplicationState  string `json:"replication_state"`
	WatchdogFailed    bool   `json:"watchdog_failed"`
	InFailsafeMode    bool   `json:"failsafe_mode_is_active"`
	HasPendingRestart bool   `json:"pending_restart"`
	// PendingSettings is keyed by the names of the settings that wait for the restart. Patroni 3.0.2 lacks it.
	PendingSettings map[string]setting `json:"pending_restart_reason"`
	Patroni         struct {
		Version string `json:"version"`
		Scope   string `json:"scope"`
		Name    string `json:"name"` // Patroni 3.0.2 lacks it.
	} `json:"patroni"`
}

func (s *memberStatus) isRunning() bool { return s.State == "running" && s.StartTime != "" }

// isPrimary reports whether PostgreSQL has left recovery. Holding the leader lock does not mean that.
func (s *memberStatus) isPrimary() bool { return s.Role == "primary" || s.Role == "master" }

// position returns the end of the log that the member can pass on to replicas.
func (s *memberStatus) position() uint64 { return max(s.Log.Written, s.Log.Replayed) }

func (s *memberStatus) streamsTo(name string) bool {
	return slices.ContainsFunc(s.Senders, func(to sender) bool { return to.Name == name && to.isStreaming() })
}

// sender is a row of pg_stat_replication.
type sender struct {
	Name string `json:"application_name"` // For a member, Patroni sets this to the member's name.
	User string `json:"usename"`
	// ClientAddress is empty for a connection through a Unix socket.
	ClientAddress string `json:"client_addr"`
	State         string `json:"state"`
	SyncState     string `json:"sync_state"`
}

func (s sender) isStreaming() bool { return s.State == "streaming" }

// confirmsCommits reports whether commits wait for this standby now.
func (s sender) confirmsCommits() bool {
	return s.isStreaming() && (s.SyncState == "sync" || s.SyncState == "quorum")
}

// memberList is the page /cluster, which a member reads from the distributed configuration store.
type memberList struct {
	Members             []memberEntry `json:"members"`
	IsPaused            bool          `json:"pause"`
	ScheduledSwitchover struct {
		At string `json:"at"`
	} `json:"scheduled_switchover"`
}

// leader returns the member that holds the leader lock, or nil.
func (l *memberList) leader() *memberEntry { return l.find((*memberEntry).holdsLock) }

// leaderName returns the name of the member that holds the leader lock, or "".
func (l *memberList) leaderName() string {
	if leader := l.leader(); leader != nil {
		return leader.Name
	}
	return ""
}

func (l *memberList) named(name string) *memberEntry {
	return l.find(func(entry *memberEntry) bool { return entry.Name == name })
}

func (l *memberList) find(matches func(*memberEntry) bool) *memberEntry {
	for i := range l.Members {
		if matches(&l.Members[i]) {
			return &l.Members[i]
		}
	}
	return nil
}

// memberEntry is a member in a memberList. Patroni removes it some seconds after the member has stopped.
type memberEntry struct {
	Name   string      `json:"name"`
	Role   string      `json:"role"`
	State  string      `json:"state"`
	APIURL string      `json:"api_url"`
	Host   string      `json:"host"`
	Port   json.Number `json:"port"`
	Tags   tags        `json:"tags"`
}

// holdsLock also counts "promoted", as which Patroni 5 lists a leader until its promotion has ended.
func (e *memberEntry) holdsLock() bool {
	return e.Role == "leader" || e.Role == "promoted" || e.leadsStandbyCluster()
}

func (e *memberEntry) leadsStandbyCluster() bool { return e.Role == "standby_leader" }

func (e *memberEntry) isSynchronous() bool {
	return e.Role == "sync_standby" || e.Role == "quorum_standby"
}

// tags are the tags of a member.
type tags struct {
	NoFailover       setting `json:"nofailover"`
	FailoverPriority setting `json:"failover_priority"`
	NoSync           setting `json:"nosync"`
	SyncPriority     setting `json:"sync_priority"`
	NoStream         setting `json:"nostream"`
	ReplicateFrom    setting `json:"replicatefrom"`
}

func (t *tags) forbidFailover() bool { return forbids(t.NoFailover, t.FailoverPriority) }

func (t *tags) forbidSync() bool { return forbids(t.NoSync, t.SyncPriority) }

// forbids evaluates a pair of tags as Patroni does. The first one decides if it is set, and Patroni takes
// any text in it for true, even "false" in quotes.
func forbids(prohibition, priority setting) bool {
	if prohibition.isSet() {
		return !slices.Contains([]string{"false", "0", `""`}, prohibition.json)
	}
	return priority.number(1) <= 0
}

// dynamicConfig is the page /config.
type dynamicConfig struct {
	LoopWait              setting `json:"loop_wait"` // the seconds between two cycles of a member
	TTL                   setting `json:"ttl"`       // the seconds for which the leader lock lasts
	SynchronousMode       setting `json:"synchronous_mode"`
	SynchronousModeStrict setting `json:"synchronous_mode_strict"`
	StandbyCluster        struct {
		Host setting `json:"host"`
	} `json:"standby_cluster"`
	Slots      map[string]setting `json:"slots"` // the permanent replication slots
	PostgreSQL postgresConfig     `json:"postgresql"`
}

func (c *dynamicConfig) isSynchronous() bool {
	return c.SynchronousMode.isOn() || strings.EqualFold(c.SynchronousMode.text(), "quorum")
}

func (c *dynamicConfig) isStrict() bool { return c.isSynchronous() && c.SynchronousModeStrict.isOn() }

// setting is a value that an operator has written in YAML. It may have any type: for example, true,
// "on" and 1 all switch a mode on.
type setting struct{ json string }

// UnmarshalJSON implements json.Unmarshaler.
func (s *setting) UnmarshalJSON(text []byte) error {
	s.json = string(bytes.TrimSpace(text))
	return nil
}

func (s *setting) isSet() bool { return s.json != "" && s.json != "null" }

// text returns the value without the quotes of a string, or "" if it is not set.
func (s *setting) text() string {
	var unquoted string
	if json.Unmarshal([]byte(s.json), &unquoted) == nil {
		return unquoted
	}
	return s.json
}

// entries returns nothing unless the value is a mapping. Patroni ignores any other where it expects one.
func (s *setting) entries() map[string]setting {
	var entries map[string]setting
	if json.Unmarshal([]byte(s.json), &entries) != nil {
		return nil
	}
	return entries
}

// lines returns the texts of a list. Any other value that is set counts as one line.
func (s *setting) lines() []string {
	var lines []string
	if s.isSet() && json.Unmarshal([]byte(s.json), &lines) != nil {
		return []string{s.json}
	}
	return lines
}

func (s *setting) isOn() bool {
	return slices.Contains([]string{"true", "on", "yes", "1"}, strings.ToLower(s.text()))
}

func (s *setting) number(byDefault int) int {
	number, err := strconv.Atoi(s.text())
	if err != nil {
		return byDefault
	}
	return number
}
