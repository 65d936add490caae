package nats_test

// This file asks the monitoring ports of NATS for the true state of a cluster.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"

	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

var errCopiesDiffer = errors.New("the copies of a stream differ")

// natsReport is a server's page /jsz. It lists only the streams and consumers of which that server has a copy.
type natsReport struct {
	Metadata jetstream.ClusterInfo `json:"meta_cluster"`
	Accounts []struct {
		Name    string             `json:"name"`
		Streams []natsStreamReport `json:"stream_detail"`
	} `json:"account_details"`
}

type natsStreamReport struct {
	Name    string                `json:"name"`
	Cluster jetstream.ClusterInfo `json:"cluster"`
	State   struct {
		Messages     uint64 `json:"messages"`
		LastSequence uint64 `json:"last_seq"`
	} `json:"state"`
}

// stream returns the server's copy of a stream, if it has one.
func (r natsReport) stream(accountName, streamName string) (natsStreamReport, bool) {
	for _, account := range r.Accounts {
		for _, stream := range account.Streams {
			if account.Name == accountName && stream.Name == streamName {
				return stream, true
			}
		}
	}

	return natsStreamReport{}, false
}

// monitorPage fails unless the server answers with 200.
func (n *damageableNATS) monitorPage(server *foreign.Service, path string) ([]byte, error) {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: damaged.RequestLimit}

	response, err := client.Get("http://" + net.JoinHostPort(server.Host, n.monitorPort) + path)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	page, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s of server %s: %s: %s", path, server.ID, response.Status, page)
	}

	return page, err
}

func (n *damageableNATS) reportOf(server *foreign.Service) (natsReport, error) {
	page, err := n.monitorPage(server, "/jsz?accounts=true&streams=true")
	if err != nil {
		return natsReport{}, err
	}

	var report natsReport
	err = json.Unmarshal(page, &report)

	return report, err
}

func (n *damageableNATS) checkServerIsHealthy(server *foreign.Service) error {
	_, err := n.monitorPage(server, "/healthz")
	return err
}

// CheckHealth demands that every server finds itself healthy, and that every leader agrees.
func (n *damageableNATS) CheckHealth() error {
	var ledGroups []jetstream.ClusterInfo
	for _, server := range n.All {
		if err := n.checkServerIsHealthy(server); err != nil {
			return err
		}

		report, err := n.reportOf(server)
		if err != nil {
			return err
		}

		ledGroups = append(ledGroups, n.groupsLedBy(server, report)...)
	}

	if wanted := len(n.sturdyStreams) + 1; len(ledGroups) != wanted {
		return fmt.Errorf("the metadata and the streams have %d leaders instead of %d", len(ledGroups), wanted)
	}

	for _, group := range ledGroups {
		if err := checkFollowersAreCurrent(group); err != nil {
			return err
		}
	}

	// A server whose copy of a consumer is behind fails its own check only now and then.
	for _, stream := range n.sturdyStreams {
		if err := stream.checkReaderIsReplicated(); err != nil {
			return err
		}
	}

	// A leader judges its followers by the raft log. So it calls a copy current that has other messages than its own.
	for _, stream := range n.sturdyStreams {
		if err := n.checkCopiesAgree(stream.account, stream.name); err != nil {
			return err
		}
	}

	return n.checkCopiesAgree(natsOwnAccount, natsCanaryName)
}

// checkCopiesAgree fails if a copy of a stream has a gap, or ends before another. Writes may go on meanwhile, so it looks
// twice, and demands only that each copy reaches the furthest sequence of the first look.
func (n *damageableNATS) checkCopiesAgree(accountName, streamName string) error {
	firstLook, err := n.lastSequences(accountName, streamName)
	if err != nil {
		return err
	}

	secondLook, err := n.lastSequences(accountName, streamName)
	if err != nil {
		return err
	}

	for _, earlier := range firstLook {
		for _, later := range secondLook {
			if later < earlier {
				return fmt.Errorf("%w: stream %s/%s ends at %v", errCopiesDiffer, accountName, streamName, secondLook)
			}
		}
	}

	return nil
}

// lastSequences returns the sequence at which each copy of a stream ends, by the id of its server.
func (n *damageableNATS) lastSequences(accountName, streamName string) (map[string]uint64, error) {
	sequences := map[string]uint64{}
	for _, server := range n.All {
		report, err := n.reportOf(server)
		if err != nil {
			return nil, err
		}

		found, hasCopy := report.stream(accountName, streamName)
		if !hasCopy {
			continue
		}

		// No test deletes a message of these streams. So a copy has each acknowledged write only if it has no gap.
		if found.State.Messages != found.State.LastSequence {
			return nil, fmt.Errorf("%w: server %s has %+v of stream %s/%s", errCopiesDiffer, server.ID, found.State, accountName, streamName)
		}
		sequences[server.ID] = found.State.LastSequence
	}

	return sequences, nil
}

func checkFollowersAreCurrent(group jetstream.ClusterInfo) error {
	for _, follower := range group.Replicas {
		if follower.Offline || !follower.Current {
			return fmt.Errorf("leader %s sees a follower that is not current: %+v", group.Leader, follower)
		}
	}

	return nil
}

// groupsLedBy returns those groups of the metadata and the sturdy streams that a server leads.
func (n *damageableNATS) groupsLedBy(server *foreign.Service, report natsReport) []jetstream.ClusterInfo {
	groups := []jetstream.ClusterInfo{report.Metadata}
	for _, stream := range n.sturdyStreams {
		if found, hasCopy := report.stream(stream.account, stream.name); hasCopy {
			groups = append(groups, found.Cluster)
		}
	}

	return slices.DeleteFunc(groups, func(group jetstream.ClusterInfo) bool { return group.Leader != natsServerName(server) })
}

func (n *damageableNATS) metadataLeader() (*foreign.Service, error) {
	for _, server := range n.All {
		report, err := n.reportOf(server)
		if err == nil && report.Metadata.Leader == natsServerName(server) {
			return server, nil
		}
	}

	return nil, errors.New("no server leads the metadata")
}

// messageCountAt returns the size of a server's copy of a stream.
func (n *damageableNATS) messageCountAt(server *foreign.Service, stream *natsStream) (uint64, error) {
	report, err := n.reportOf(server)
	if err != nil {
		return 0, err
	}

	found, hasCopy := report.stream(stream.account, stream.name)
	if !hasCopy {
		return 0, fmt.Errorf("server %s has no copy of stream %s", server.ID, stream)
	}

	return found.State.Messages, nil
}
