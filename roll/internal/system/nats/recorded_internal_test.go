package nats

import (
	"context"
	"encoding/json"
	"flag"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

var (
	recordAs    = flag.String("record", "", "record the cluster of -nodes as testdata/`NAME`.json")
	recordNodes = flag.String("nodes", "", "the nodes to record, as JSON")
)

// recordedVersions are the folders of testdata.
var recordedVersions = []string{"2.9.10", "2.15.2"}

func replay(recording *systemtest.Recording) system.Cluster {
	// The recordings for the rules about damage leave out the accounts.
	for _, node := range recording.Nodes {
		query := node.Values[valueMonitor] + "/accountz"
		if _, isRecorded := recording.Answers[query]; !isRecorded {
			recording.Answers[query] = systemtest.Answer{Error: "it was not recorded"}
		}
	}

	fetch := func(_ context.Context, address string) ([]byte, error) {
		if _, isRecorded := recording.Answers[address]; !isRecorded && strings.Contains(address, "/raftz?acc=") {
			return []byte("{}"), nil // Most recordings leave out the logs of the streams.
		}
		return recording.Ask(address, nil)
	}
	return &cluster{recipe: system.Recipe{Nodes: recording.Nodes, Timeout: time.Minute}, fetch: fetch, logIn: acceptLogin}
}

func acceptLogin(context.Context, system.Node) error { return nil }

// record asks a running cluster everything that the rules and the facts can ask. DESIGN.md has the command.
func record(t *testing.T) {
	t.Helper()
	recording := systemtest.Start(t, *recordNodes)
	recipe := system.Recipe{Nodes: recording.Nodes, HTTP: &http.Client{}, Timeout: 2 * time.Second}
	live := &cluster{recipe: recipe, logIn: acceptLogin, fetch: func(ctx context.Context, address string) ([]byte, error) {
		return recording.Ask(address, func() ([]byte, error) {
			page, err := fetchPage(ctx, &recipe, address)
			if err != nil {
				return nil, err
			}
			return withoutUnreadFields(page)
		})
	}}

	for _, node := range recording.Nodes {
		live.State(t.Context(), node.ID)
		live.Facts(t.Context(), node.ID)
	}
	live.observe(t.Context())
	recording.Save(t, *recordAs)
}

// withoutUnreadFields shortens a page, most of which is statistics.
func withoutUnreadFields(page []byte) ([]byte, error) {
	var tree any
	if err := json.Unmarshal(page, &tree); err != nil {
		return nil, err
	}
	prune(tree)
	return json.Marshal(tree)
}

func prune(tree any) {
	kept := strings.Fields(`server_id server_name version connections max_connections cluster gateway name status error
		routes remote_id remote_name $SYS _meta_ committed applied disabled config store_dir meta_cluster streams
		account_details id stream_detail storage num_replicas state messages last_seq consumer_detail delivered consumer_seq
		durable_name ack_policy mem_storage inactive_threshold leader replicas cluster_size current offline active
		addr cluster_port tls_required start created errors auth_required connect_urls system_account ip
		port leaf remotes mqtt websocket no_tls sync_always outbound_gateways inbound_gateways west leafs account is_spoke
		accounts account_detail account_name imports invalid mappings old
		max_payload max_memory max_storage memory now bytes first_seq first_ts ack_floor stream_seq retention max_age allow_msg_ttl
		wal last_ts allow_rollup_hdrs metadata _nats.req.level api level`)

	switch branch := tree.(type) {
	case []any:
		for _, child := range branch {
			prune(child)
		}
	case map[string]any:
		for key, child := range branch {
			if !slices.Contains(kept, key) {
				delete(branch, key)
			}
			prune(child)
		}
	}
}
