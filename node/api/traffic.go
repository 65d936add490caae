package api

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Traffic is the answer of GET /v1/node/traffic: what clients have sent to one node.
type Traffic struct {
	Clients []ClientTraffic `json:"clients"`
	Slow    []SlowRequest   `json:"slow_requests"` // the newest first
	// Connections counts the connections of each client. Each open request of a shared HTTP/2 connection counts too.
	Connections map[string]int64 `json:"connections,omitempty"`
}

// ClientTraffic describes the requests of one client to one table. The rates are those of the last 5 to 10 seconds.
type ClientTraffic struct {
	// Client and Table are both empty in the sum of the pairs for which a node has no room.
	Client  string `json:"client"`
	Table   string `json:"table"`
	Address string `json:"address,omitempty"` // of the last request
	// Load is the mean number of requests in progress, plus WatchesBehind.
	Load     float64 `json:"load"`
	Requests float64 `json:"requests_per_second"`
	Writes   float64 `json:"writes_per_second"`
	Received float64 `json:"received_bytes_per_second"`
	Sent     float64 `json:"sent_bytes_per_second"`
	// Recent has the latencies and refusals of the same seconds.
	Recent RequestCounts `json:"recent"`
	// Refused counts the refusals since the node's start. Those for the rate of a table have the code table-limit.
	Refused map[Code]uint64 `json:"refused,omitempty"`
	Watches int64           `json:"watches"`
	// WatchesBehind counts the watches that have had unsent events for a second. WatchLag is as in TableActivity.
	WatchesBehind int64     `json:"watches_behind"`
	WatchLag      int64     `json:"watch_lag"`
	Last          time.Time `json:"last,omitzero"` // of the last request
}

// SlowRequest is a row request that took longer than log.slow_request.
type SlowRequest struct {
	Time    time.Time `json:"time"` // of its end
	Node    string    `json:"node"` // at which it entered
	Client  string    `json:"client"`
	Address string    `json:"address"`
	Table   string    `json:"table"`
	Op      string    `json:"operation,omitempty"`
	// Key is the start of the first key that the request names, with the escapes of a Go string.
	Key string `json:"key,omitempty"`
	// Rows measures work: each stored key that was read or written counts once, and once more for each KiB.
	Rows     int     `json:"rows_visited"`
	Received int64   `json:"received_bytes"`
	Sent     int64   `json:"sent_bytes"`
	Owner    string  `json:"owner,omitempty"`
	Code     Code    `json:"code,omitempty"`
	Micros   int64   `json:"took_us"`
	Stages   []Stage `json:"stages"` // the longest first
}

// Stage is a part of the time of a request.
type Stage struct {
	Name   string `json:"name"`
	Micros int64  `json:"took_us"`
}

// Waits describes the stages in one line.
func (s *SlowRequest) Waits() string {
	parts := make([]string, len(s.Stages))
	for i, stage := range s.Stages {
		parts[i] = stage.Name + " " + (time.Duration(stage.Micros) * time.Microsecond).Round(time.Millisecond).String()
	}
	return strings.Join(parts, ", ")
}

// Add adds the traffic of another node. It does not change what that node's lists refer to.
func (t *Traffic) Add(node *Traffic) {
	type pair struct{ client, table string }
	known := make(map[pair]int, len(t.Clients))
	for i := range t.Clients {
		known[pair{t.Clients[i].Client, t.Clients[i].Table}] = i
	}
	for i := range node.Clients {
		c := &node.Clients[i]
		at, found := known[pair{c.Client, c.Table}]
		if !found {
			at = len(t.Clients)
			t.Clients = append(t.Clients, ClientTraffic{Client: c.Client, Table: c.Table})
		}
		t.Clients[at].add(c)
	}
	for client, count := range node.Connections {
		if t.Connections == nil {
			t.Connections = map[string]int64{}
		}
		t.Connections[client] += count
	}
	t.Slow = append(t.Slow, node.Slow...)
	slices.SortStableFunc(t.Slow, func(a, b SlowRequest) int { return b.Time.Compare(a.Time) })
}

func (c *ClientTraffic) add(other *ClientTraffic) {
	c.Load += other.Load
	c.Requests += other.Requests
	c.Writes += other.Writes
	c.Received += other.Received
	c.Sent += other.Sent
	c.Recent.Add(&other.Recent)
	for code, count := range other.Refused {
		if c.Refused == nil {
			c.Refused = map[Code]uint64{}
		}
		c.Refused[code] += count
	}
	c.Watches += other.Watches
	c.WatchesBehind += other.WatchesBehind
	c.WatchLag = max(c.WatchLag, other.WatchLag)
	if other.Last.After(c.Last) {
		c.Address = other.Address
		c.Last = other.Last
	}
}

// TrafficColumns returns the names by which clients can be sorted and filtered.
func TrafficColumns() []string {
	return []string{"client", "table", "load", "requests", "writes", "bytes", "p99", "refused", "watches", "behind", "address"}
}

// Field returns the value of one of the TrafficColumns. p99 is in seconds, and behind is WatchLag.
func (c *ClientTraffic) Field(column string) Field {
	n := math.NaN()
	switch column {
	case "client":
		return NoNumber(c.Client)
	case "table":
		return NoNumber(c.Table)
	case "address":
		return NoNumber(c.Address)
	case "load":
		n = c.Load
	case "requests":
		n = c.Requests
	case "writes":
		n = c.Writes
	case "bytes":
		n = c.Received + c.Sent
	case "p99":
		if len(c.Recent.Buckets) > 0 {
			n = float64(c.Recent.Quantile(0.99)) / 1e6
		}
	case "refused":
		n = float64((&RequestCounts{Refused: c.Refused}).RefusedSum())
	case "watches":
		n = float64(c.Watches)
	case "behind":
		n = float64(c.WatchLag)
	}
	return Field{Text: strconv.FormatFloat(n, 'f', -1, 64), Number: n}
}

// MainRefusal returns the code with which the client was refused most often: in the last seconds if at all, and
// otherwise since the start. It is "" without a refusal.
func (c *ClientTraffic) MainRefusal() (main Code) {
	counts := c.Recent.Refused
	if len(counts) == 0 {
		counts = c.Refused
	}
	for code, count := range counts {
		if count > counts[main] || (count == counts[main] && code < main) {
			main = code
		}
	}
	return main
}

// Sort orders the clients by one of the TrafficColumns. A leading minus reverses the order.
func (t *Traffic) Sort(by string) error {
	column, down, err := ParseSort(by, TrafficColumns())
	if err != nil {
		return err
	}
	type row struct {
		by Field
		*ClientTraffic
	}
	rows := make([]row, len(t.Clients))
	for i, c := range t.Clients {
		rows[i] = row{c.Field(column), &c}
	}
	slices.SortFunc(rows, func(a, b row) int {
		order := CompareNumbers(a.by.Number, b.by.Number, down)
		if math.IsNaN(a.by.Number) && math.IsNaN(b.by.Number) {
			order = strings.Compare(a.by.Text, b.by.Text)
			if down {
				order = -order
			}
		}
		return cmp.Or(order, strings.Compare(a.Client, b.Client), strings.Compare(a.Table, b.Table))
	})
	for i := range rows {
		t.Clients[i] = *rows[i].ClientTraffic
	}
	return nil
}

// Latency summarizes the durations of the last 30 to 60 seconds.
type Latency struct {
	P50Micros     int64 `json:"p50_us"`
	P99Micros     int64 `json:"p99_us"`
	LongestMicros int64 `json:"longest_us"`
	// Doublings counts the durations below 128 µs, and then those of each doubling, up to the last one that has any.
	Doublings []uint64 `json:"doublings"`
}
