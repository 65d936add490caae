package pooler_test

// This file stands in for vip-manager, which keeps an address on the node that has Patroni's leader lock.

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"time"

	"tidal/node/kit/sleep"
)

// virtualAddressInterval is the time between two looks at the leader lock. It is vip-manager's default.
const virtualAddressInterval = time.Second

// startVirtualAddress returns an address that follows the leader until the test ends.
func (l *laboratory) startVirtualAddress(t *testing.T) string {
	t.Helper()

	octets := netip.MustParseAddr(l.nodes[0].host).As4()
	octets[3] = 100
	address := netip.AddrFrom4(octets).String()

	var managers sync.WaitGroup
	t.Cleanup(managers.Wait)

	for _, node := range l.nodes {
		managers.Go(func() {
			if err := l.manageVirtualAddress(t.Context(), node, address); err != nil {
				t.Error(err)
			}
		})
	}

	awaitSlowly(t, func() error {
		return l.secondPoolerMachine.run("pg_isready", "--host", address, "--timeout", "1")
	})

	return address
}

func (l *laboratory) manageVirtualAddress(ctx context.Context, node *machine, address string) error {
	hasAddress := false

	for sleep.For(ctx, virtualAddressInterval) {
		_, err := askPatroni(node, "/leader")
		isLeader := err == nil
		if isLeader == hasAddress {
			continue
		}

		verb := "delete"
		if isLeader {
			verb = "add"
		}
		if err = node.run("ip", "address", verb, address+"/32", "dev", "eth0"); err != nil {
			return err
		}
		hasAddress = isLeader

		// This has the effect of the announcement that vip-manager sends by ARP.
		if err = l.secondPoolerMachine.run("ip", "neighbour", "flush", "to", address); err != nil {
			return err
		}
	}

	return nil
}
