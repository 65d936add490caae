package valkey

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// In the recording, a to f have the addresses 1 to 6 of one network, and d is the replica of a.
func TestNodeThatClientsCannotReachIsNotReadyAndDoesNotTakeOver(t *testing.T) {
	const (
		addressOfD = `\.4:(\d+)@(\d+)`
		notFound   = "clients are told to reach it at "
	)
	for name, c := range map[string]struct{ queries, pattern, replacement, slots, fault string }{
		"another host":                   {"NODES", addressOfD, ".99:$1@$2", "", notFound + `\S+\.99:\d+, and cannot: connection refused`},
		"another port":                   {"NODES", addressOfD, ".4:1@$2", "", notFound + `\S+\.4:1, and cannot: connection refused`},
		"the address of another node":    {"NODES", addressOfD, ".2:$1@$2", "", notFound + `\S+, and cannot: .*another node.*`},
		"only its peers tell it":         {"^[^d] CLUSTER NODES", addressOfD, ".99:$1@$2", "", notFound + ".*"},
		"only it has an outdated idea":   {"^d CLUSTER NODES", addressOfD, ".99:$1@$2", "", ""},
		"a name that nobody is told":     {"NODES", addressOfD, "$0,gone.invalid", "127.78.3.1", ""},
		"a name that clients are told":   {"NODES", `(127[.\d]+)(:\d+@\d+)`, "0.0.0.0$2,$1", "127.78.3.1", ""},
		"clients keep the host they ask": {"NODES", addressOfD, ".99:$1@$2,gone.invalid", " ", ""},
	} {
		recording := systemtest.Load(t, "9.1.0/healthy")
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		answerSlotsWith(recording, strings.TrimSpace(c.slots))

		condition, verdict := "replica", "yes"
		if c.fault != "" {
			condition = "replica, not ready: " + c.fault
			verdict = "no: d is not ready: " + c.fault
		}
		systemtest.Match(t, name, systemtest.Condition(t, replay(recording), "d"), condition)
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf("a")), verdict)
	}
}

func answerSlotsWith(recording *systemtest.Recording, endpoint string) {
	for _, node := range recording.Nodes {
		recording.Answers[node.ID+" "+commandSlots] = systemtest.Answer{Value: fmt.Appendf(nil, "[%q]", endpoint)}
	}
}

func TestNodeWithoutAHostnameIsOutOfReachIfClientsAreToldNames(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/healthy")
	recording.Edit(t, "NODES", `(127[.\d]+\.[^4])(:\d+@\d+)`, "0.0.0.0$2,$1")
	answerSlotsWith(recording, recording.Nodes[0].Values["host"])

	systemtest.Match(t, "d", systemtest.Condition(t, replay(recording), "d"), `replica, not ready: clients are told to reach it at \?:\d+, .*`)
}

func TestAddressesAreUncheckedIfThisMachineReachesNone(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/healthy")
	recording.Edit(t, "NODES", `127\.78\.`, "127.79.")

	systemtest.Match(t, "d", systemtest.Condition(t, replay(recording), "d"), "replica")
	effects, err := replay(recording).MayStop(t.Context(), stopOf("a"))
	systemtest.Match(t, "a", fmt.Sprint(effects.Unchecked, err), ".*whether clients can reach the successor this machine reaches no node .*<nil>")
}

func TestOperatorCanGiveUpTheCheckOfTheAddresses(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/healthy")
	recording.Edit(t, "NODES", `\.4:`, ".99:")
	for _, node := range recording.Nodes {
		node.Values[valueVerifyAddress] = "false"
	}

	systemtest.Match(t, "a", systemtest.Verdict(t, replay(recording), stopOf("a")), "yes")
}

func TestCanaryFailsWhileClientsCannotReachTheServerOfItsKey(t *testing.T) {
	server, listed := startFakeNode(t, "a")
	server.change(func() { server.address = "127.0.0.1:1" })

	writer := beginCanary(t, system.CanaryStart{}, listed)
	writer.(*canary).cluster.settleVantage(vantageOfClients)
	for range 2 {
		systemtest.Match(t, "a wrong port", fmt.Sprint(writer.Attempt(t.Context(), 1)), ".*a serves it, but clients are told to reach it at 127.0.0.1:1, .*")
	}

	// This is another spelling of the recipe's address, so tidal has to connect.
	server.change(func() { server.address = "::ffff:" + net.JoinHostPort(listed.Values["host"], listed.Values["port"]) })
	if err := writer.Attempt(t.Context(), 2); err != nil {
		t.Error(err)
	}
}
