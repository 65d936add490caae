//go:build !linux

package process_test

import (
	"testing"
)

// network is for Linux: see harness_network_linux_test.go.
type network struct{ addrs []string }

const nodePort = "8433"

func newNetwork(t *testing.T, _ int) *network {
	t.Helper()
	t.Skip("needs network namespaces")
	return nil
}

func (*network) enter(int) []string { return nil }
