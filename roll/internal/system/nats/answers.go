package nats

import (
	"fmt"
	"slices"
	"time"
)

// This file has the parts of the monitoring pages that the rules and the facts read.

// serverInfo is the page /varz.
type serverInfo struct {
	ID             string `json:"server_id"`
	Name           string `json:"server_name"`
	Version        string `json:"version"`
	Connections    int    `json:"connections"`
	MaxConnections int    `json:"max_connections"`
	MaxPayload     int64  `json:"max_payload"`
	Cluster        struct {
		Name        string `json:"name"`
		Host        string `json:"addr"`
		Port        int    `json:"cluster_port"`
		RequiresTLS bool   `json:"tls_required"`
	} `json:"cluster"`
	Gateway struct {
		Name        string `json:"name"`
		Host        string `json:"host"`
		Port        int    `json:"port"`
		RequiresTLS bool   `json:"tls_required"`
	} `json:"gateway"`
	Leaf struct {
		Port        int        `json:"port"`
		RequiresTLS bool       `json:"tls_required"`
		Remotes     []struct{} `json:"remotes"`
	} `json:"leaf"`
	MQTT struct {
		Port int `json:"port"`
	} `json:"mqtt"`
	WebSocket struct {
		Port     int  `json:"port"`
		HasNoTLS bool `json:"no_tls"`
	} `json:"websocket"`

	Start           time.Time  `json:"start"`
	RequiresLogin   bool       `json:"auth_required"`
	RequiresTLS     bool       `json:"tls_required"`
	VerifiesClients bool       `json:"tls_verify"`
	ClientAddresses []string   `json:"connect_urls"`
	SystemAccount   string     `json:"system_account"`
	Operators       []struct{} `json:"trusted_operators_claim"`
}

// loadsAccountsOnDemand reports whether the server runs in operator mode. It then lists only the accounts that it has
// needed since its start.
func (i *serverInfo) loadsAccountsOnDemand() bool { return len(i.Operators) > 0 }

// isAtLeast reports whether a version is that minor version of NATS 2, or a later one.
func isAtLeast(version string, wantedMinor int) bool {
	var major, minor int
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err != nil {
		return false
	}
	return major > 2 || (major == 2 && minor >= wantedMinor)
}

// healthInfo is the page /healthz.
type healthInfo struct {
	Status string `json:"status"`
	Error  string `json:"error"`
	// Details replaces Error if the request asks for it.
	Details []struct {
		Error string `json:"error"`
	} `json:"errors"`
}

func (h *healthInfo) complaints() []string {
	var complaints []string
	if h.Error != "" {
		complaints = append(complaints, h.Error)
	}
	for _, detail := range h.Details {
		complaints = append(complaints, detail.Error)
	}
	return complaints
}

// routeList is the page /routez.
type routeList struct {
	ServerID string `json:"server_id"`
	Routes   []struct {
		RemoteID   string `json:"remote_id"`
		RemoteName string `json:"remote_name"` // NATS 2.9 leaves it out.
		IP         string `json:"ip"`
	} `json:"routes"`
}

// gatewayList is the page /gatewayz. It has only open connections, by the name of the other cluster.
type gatewayList struct {
	Outbound map[string]struct{}   `json:"outbound_gateways"`
	Inbound  map[string][]struct{} `json:"inbound_gateways"`
}

// leafList is the page /leafz.
type leafList struct {
	Leaves []struct {
		Name        string `json:"name"`
		Account     string `json:"account"`
		IsSolicited bool   `json:"is_spoke"`
	} `json:"leafs"`
}

// accountPage is the page /accountz. It has the names of all accounts, or the detail of the one that was asked for.
type accountPage struct {
	Names  []string      `json:"accounts"`
	Detail accountDetail `json:"account_detail"`
}

type accountDetail struct {
	Name    string `json:"account_name"`
	Imports []struct {
		From      string `json:"account"`
		IsInvalid bool   `json:"invalid"`
	} `json:"imports"`
	Mappings map[string][]struct{} `json:"mappings"`
}

// raftGroups is the page /raftz, which has groups under their account and their name. Without an account in the query,
// it has the group of JetStream's metadata.
type raftGroups map[string]map[string]raftGroup

type raftGroup struct {
	Committed uint64 `json:"committed"`
	Applied   uint64 `json:"applied"`
	// Log is kept as a stream, whose sequences are the indexes of the entries.
	Log streamState `json:"wal"`
}

// unapplied returns the number of entries that are committed, and that the server has not applied yet.
func (groups raftGroups) unapplied() uint64 {
	var most uint64
	for _, ofAccount := range groups {
		for _, group := range ofAccount {
			most = max(most, group.Committed-min(group.Applied, group.Committed))
		}
	}
	return most
}

// jetStreamInfo is the page /jsz. It has only the streams and consumers of which this server holds a replica.
type jetStreamInfo struct {
	ServerID   string `json:"server_id"`
	IsDisabled bool   `json:"disabled"`
	Config     struct {
		StoreDir    string `json:"store_dir"`
		Domain      string `json:"domain"`
		SyncsAlways bool   `json:"sync_always"`
		MaxMemory   int64  `json:"max_memory"`
		MaxStorage  int64  `json:"max_storage"`
	} `json:"config"`
	API struct {
		Level int64 `json:"level"`
	} `json:"api"`
	Now             time.Time     `json:"now"`
	UsedMemory      int64         `json:"memory"`
	UsedStorage     int64         `json:"storage"`
	ReservedMemory  int64         `json:"reserved_memory"`
	ReservedStorage int64         `json:"reserved_storage"`
	Meta            *raftView     `json:"meta_cluster"`
	StreamCount     int           `json:"streams"`
	Accounts        []accountInfo `json:"account_details"`
}

type accountInfo struct {
	ID      string       `json:"id"`
	Name    string       `json:"name"`
	Streams []streamInfo `json:"stream_detail"`
}

// streamInfo is also the answer of JetStream's API about a stream.
type streamInfo struct {
	Name      string         `json:"name"`
	View      raftView       `json:"cluster"`
	Config    streamConfig   `json:"config"`
	Created   time.Time      `json:"created"`
	State     streamState    `json:"state"`
	Consumers []consumerInfo `json:"consumer_detail"`
}

type streamState struct {
	Messages      uint64    `json:"messages"`
	Bytes         uint64    `json:"bytes"`
	FirstSequence uint64    `json:"first_seq"`
	FirstTime     time.Time `json:"first_ts"`
	LastSequence  uint64    `json:"last_seq"`
	LastTime      time.Time `json:"last_ts"`
}

type streamConfig struct {
	Subjects              []string      `json:"subjects"`
	Storage               string        `json:"storage"`
	Replicas              int           `json:"num_replicas"`
	Retention             string        `json:"retention"`
	MaxMessages           int64         `json:"max_msgs"`
	MaxMessagesPerSubject int64         `json:"max_msgs_per_subject"`
	MaxBytes              int64         `json:"max_bytes"`
	MaxAge                time.Duration `json:"max_age"`
	AllowsMessageTTL      bool          `json:"allow_msg_ttl"`
	AllowsRollups         bool          `json:"allow_rollup_hdrs"`
	Metadata              assetMetadata `json:"metadata"`
}

// removesMessages reports whether a message may leave the stream without a client's request.
func (c *streamConfig) removesMessages() bool {
	hasLimit := c.MaxMessages > 0 || c.MaxMessagesPerSubject > 0 || c.MaxBytes > 0 || c.MaxAge > 0
	return hasLimit || c.Retention != "limits"
}

// dropsMessages also counts the features with which a publisher removes earlier messages, as a store of objects does.
func (c *streamConfig) dropsMessages() bool {
	return c.removesMessages() || c.AllowsMessageTTL || c.AllowsRollups
}

// assetMetadata is what the server itself notes in the settings of a stream or a consumer, since NATS 2.11.
type assetMetadata struct {
	NeededAPILevel string `json:"_nats.req.level"`
}

type consumerInfo struct {
	Name      string         `json:"name"`
	View      raftView       `json:"cluster"`
	Config    consumerConfig `json:"config"`
	Created   time.Time      `json:"created"`
	Delivered consumerPlace  `json:"delivered"`
	AckFloor  consumerPlace  `json:"ack_floor"`
}

// consumerPlace counts both the deliveries of a consumer and the messages of its stream.
type consumerPlace struct {
	Sequence       uint64 `json:"consumer_seq"`
	StreamSequence uint64 `json:"stream_seq"`
}

type consumerConfig struct {
	DurableName       string        `json:"durable_name"`
	AckPolicy         string        `json:"ack_policy"`
	IsInMemory        bool          `json:"mem_storage"`
	Replicas          int           `json:"num_replicas"` // It is 0 if the consumer follows its stream.
	InactiveThreshold time.Duration `json:"inactive_threshold"`
	Metadata          assetMetadata `json:"metadata"`
}

// longestEphemeralLife is the idle time up to which a consumer is not expected to outlast its client. It
// is also the time that the clients of NATS set for an ordered consumer.
const longestEphemeralLife = 5 * time.Minute

func (c *consumerConfig) isEphemeral() bool {
	return c.DurableName == "" && c.InactiveThreshold <= longestEphemeralLife
}

// isOrdered reports whether the consumer is of the kind that clients create again by themselves, such as
// that of a watch on a bucket.
func (c *consumerConfig) isOrdered() bool { return c.isEphemeral() && c.AckPolicy == "none" }

// raftView is one server's view of a raft group. Only the leader knows how far its peers are.
type raftView struct {
	Leader string `json:"leader"`
	// Peers lacks the server itself, unless there is no leader.
	Peers []peerInfo `json:"replicas"`
	// Size is set only for the metadata.
	Size int `json:"cluster_size"`
}

func (v *raftView) peer(name string) *peerInfo {
	at := slices.IndexFunc(v.Peers, func(p peerInfo) bool { return p.Name == name })
	if at < 0 {
		return nil
	}
	return &v.Peers[at]
}

type peerInfo struct {
	Name      string `json:"name"`
	IsCurrent bool   `json:"current"`
	IsOffline bool   `json:"offline"`
	// Silence is the time since the leader last heard of the peer, or 0 if it never has.
	Silence time.Duration `json:"active"`
}

// longestSilence allows for two missed heartbeats. NATS itself calls a dead peer current for ten seconds.
const longestSilence = 3 * time.Second

func (p *peerInfo) isInContact() bool {
	return !p.IsOffline && p.Silence > 0 && p.Silence < longestSilence
}
