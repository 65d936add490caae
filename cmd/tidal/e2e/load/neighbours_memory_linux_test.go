package load_test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// fatalMemory is the resident size at which a node is killed, as a container's limit would do.
const fatalMemory = 2 << 30

// manualMemoryBound returns the resident bytes that the manual allows a node.
func manualMemoryBound(t *testing.T) int {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/deploy/plan.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Memory and CPU\n")
	section, _, _ = strings.Cut(section, "\n## ")
	match := regexp.MustCompile(`(?:about|below) ([0-9.]+) GiB`).FindStringSubmatch(section)
	if match == nil {
		t.Fatal(`docs/deploy/plan.md states no bound under "Memory and CPU"`)
	}
	gibibytes, err := strconv.ParseFloat(match[1], 64)
	if err != nil {
		t.Fatal(err)
	}
	return int(gibibytes * (1 << 30))
}

// memorySampler follows the nodes' peak resident sizes, and kills a node that passes fatalMemory.
type memorySampler struct {
	nodes []*rig.Node

	mu   sync.Mutex
	peak int
}

// sampleMemory samples until the test ends.
func sampleMemory(t *testing.T, nodes []*rig.Node) *memorySampler {
	t.Helper()
	s := &memorySampler{nodes: nodes}
	s.takePeak(t)
	repeatUntilEnd(t, 20*time.Millisecond, s.sample)
	return s
}

func (s *memorySampler) sample() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.nodes {
		peak, exited := harness.Memory(n.Process.PID(), harness.PeakResident)
		if exited != nil {
			continue
		}
		s.peak = max(s.peak, peak)
		if peak > fatalMemory {
			n.Kill()
		}
	}
}

// takePeak returns the largest resident size of any node since the last call.
func (s *memorySampler) takePeak(t *testing.T) int {
	t.Helper()
	const resetPeak = "5" // see proc_pid_clear_refs(5)
	s.sample()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.nodes {
		err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", n.Process.PID()), []byte(resetPeak), 0)
		if err != nil && n.Running() {
			t.Fatal(err)
		}
	}
	peak := s.peak
	s.peak = 0
	return peak
}
