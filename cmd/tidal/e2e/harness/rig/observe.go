package rig

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// Metric reads a node's metric without labels.
func (c *Cluster) Metric(i int, name string) (float64, error) {
	a, err := c.Call(i, http.MethodGet, "/metrics", "", nil)
	if err != nil {
		return 0, err
	}
	s := bufio.NewScanner(bytes.NewReader(a.Body))
	for s.Scan() {
		if v, found := strings.CutPrefix(s.Text(), name+" "); found {
			return strconv.ParseFloat(v, 64)
		}
	}
	return 0, fmt.Errorf("%s has no metric %s", c.Nodes[i].ID, name)
}

// ProcessorTime returns each node's CPU time so far.
func (c *Cluster) ProcessorTime(t *testing.T) []time.Duration {
	t.Helper()
	var out []time.Duration
	for _, n := range c.Nodes {
		out = append(out, ProcessorTimeOf(t, n.Process.PID()))
	}
	return out
}

// Local returns a node's local status.
func (c *Cluster) Local(t *testing.T, i int) api.LocalStatus {
	t.Helper()
	a := c.Must(t, i, http.MethodGet, "/cluster/status/local", "", nil)
	var s api.LocalStatus
	if err := json.Unmarshal(a.Body, &s); err != nil || a.Status != http.StatusOK {
		t.Fatalf("%s: %v: %s", c.Nodes[i].ID, err, a)
	}
	return s
}

// CPUGoal holds the use of processors, in cores, to a goal. Like any time it depends on the machine.
func CPUGoal(t *testing.T, what string, cores, goal float64) {
	t.Helper()
	const second = float64(time.Second)
	tier.Goal(t, what+", CPU time in each second", time.Duration(cores*second), time.Duration(goal*second))
}
