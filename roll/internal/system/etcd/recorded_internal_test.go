package etcd

import (
	"context"
	"encoding/json"
	"flag"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

var (
	recordAs    = flag.String("record", "", "record the cluster of -nodes as testdata/`NAME`.json")
	recordNodes = flag.String("nodes", "", "the nodes to record, as JSON")
)

// recordedVersions are the folders of testdata.
var recordedVersions = []string{"3.4.23", "3.7.3"}

// recordedQueries implements queries with a recording. live is needed only while it records.
type recordedQueries struct {
	recording *systemtest.Recording
	live      *client
}

func replay(recording *systemtest.Recording) system.Cluster {
	return &cluster{recipe: system.Recipe{Nodes: recording.Nodes}, queries: recordedQueries{recording: recording}}
}

func (q recordedQueries) askMessage(query string, into proto.Message, live func() (proto.Message, error)) error {
	text, err := q.recording.Ask(query, func() ([]byte, error) {
		answer, err := live()
		if err != nil {
			return nil, err
		}
		return protojson.Marshal(answer)
	})
	if err != nil {
		return err
	}
	return protojson.Unmarshal(text, into)
}

func (q recordedQueries) status(ctx context.Context, url string) (*pb.StatusResponse, error) {
	answer := &pb.StatusResponse{}
	if err := q.askMessage("status "+url, answer, func() (proto.Message, error) { return q.live.status(ctx, url) }); err != nil {
		return nil, err
	}
	return answer, nil
}

func (q recordedQueries) members(ctx context.Context, url string) (*pb.MemberListResponse, error) {
	answer := &pb.MemberListResponse{}
	if err := q.askMessage("members "+url, answer, func() (proto.Message, error) { return q.live.members(ctx, url) }); err != nil {
		return nil, err
	}
	return answer, nil
}

func (q recordedQueries) readThroughQuorum(ctx context.Context, url string) error {
	_, err := q.recording.Ask("read "+url, func() ([]byte, error) { return nil, q.live.readThroughQuorum(ctx, url) })
	return err
}

func (q recordedQueries) dial(ctx context.Context, url string) error {
	_, err := q.recording.Ask("dial "+url, func() ([]byte, error) { return nil, q.live.dial(ctx, url) })
	return err
}

func (q recordedQueries) page(ctx context.Context, url string) (string, error) {
	if strings.HasSuffix(url, "/debug/vars") {
		return q.variables(ctx, url)
	}

	text, err := q.recording.Ask("metrics "+url, func() ([]byte, error) {
		page, err := q.live.page(ctx, url)
		if err != nil {
			return nil, err
		}
		// The whole page has thousands of lines.
		return json.Marshal(regexp.MustCompile(`(?m)^(process_start_time|etcd_network_active_peers|etcd_server_quota_backend_bytes).*$`).FindAllString(page, -1))
	})
	if err != nil {
		return "", err
	}
	var lines []string
	err = json.Unmarshal(text, &lines)
	return strings.Join(lines, "\n"), err
}

// variables keeps only the command line, because the page also has long statistics of the memory.
func (q recordedQueries) variables(ctx context.Context, url string) (string, error) {
	text, err := q.recording.Ask("variables "+url, func() ([]byte, error) {
		page, err := q.live.page(ctx, url)
		return []byte("{" + regexp.MustCompile(`"cmdline": \[.*\]`).FindString(page) + "}"), err
	})
	return string(text), err
}

func (q recordedQueries) hash(ctx context.Context, url string, revision int64) (*pb.HashKVResponse, error) {
	answer := &pb.HashKVResponse{}
	err := q.askMessage("hash "+url, answer, func() (proto.Message, error) { return q.live.hash(ctx, url, revision) })
	return answer, err
}

func (q recordedQueries) changeAt(ctx context.Context, url string, revision int64) (*mvccpb.KeyValue, error) {
	answer := &mvccpb.KeyValue{}
	err := q.askMessage("change "+url, answer, func() (proto.Message, error) { return q.live.changeAt(ctx, url, revision) })
	return answer, err
}

func (q recordedQueries) demandsLogin(ctx context.Context, url string) (bool, error) {
	text, err := q.recording.Ask("login "+url, func() ([]byte, error) {
		isOn, err := q.live.demandsLogin(ctx, url)
		return strconv.AppendBool(nil, isOn), err
	})
	return string(text) == "true", err
}

func (q recordedQueries) countKeys(ctx context.Context, url string, revision int64) (*pb.RangeResponse, error) {
	answer := &pb.RangeResponse{}
	err := q.askMessage("keys "+url, answer, func() (proto.Message, error) { return q.live.countKeys(ctx, url, revision) })
	return answer, err
}

func (q recordedQueries) authStatus(ctx context.Context, url string) (*pb.AuthStatusResponse, error) {
	answer := &pb.AuthStatusResponse{}
	err := q.askMessage("authentication "+url, answer, func() (proto.Message, error) { return q.live.authStatus(ctx, url) })
	return answer, err
}

// trustedAuthorities finds none, because no recorded cluster has TLS.
func (recordedQueries) trustedAuthorities(context.Context, string) ([]string, error) { return nil, nil }

func (q recordedQueries) accessRights(ctx context.Context, url string) ([]string, error) {
	text, err := q.recording.Ask("rights "+url, func() ([]byte, error) {
		names, err := q.live.accessRights(ctx, url)
		if err != nil {
			return nil, err
		}
		return json.Marshal(names)
	})
	if err != nil {
		return nil, err
	}
	var names []string
	err = json.Unmarshal(text, &names)
	return names, err
}

// record asks a running cluster everything that the rules can ask. DESIGN.md has the command.
func record(t *testing.T) {
	t.Helper()
	recording := systemtest.Start(t, *recordNodes)
	recipe := system.Recipe{Nodes: recording.Nodes, Getenv: os.Getenv, Timeout: 2 * time.Second}
	live := &cluster{recipe: recipe, queries: recordedQueries{recording: recording, live: &client{recipe: recipe}}}

	for _, node := range recording.Nodes {
		live.State(t.Context(), node.ID)
		live.Facts(t.Context(), node.ID)
		_, _ = live.argumentsOf(t.Context(), node.ID) // The recording keeps a failure too.
	}

	s := live.observe(t.Context(), nil)
	live.compareCopies(t.Context(), s)
	commonRevision := int64(math.MaxInt64)
	for _, m := range s.members {
		commonRevision = min(commonRevision, m.status.Value.GetHeader().GetRevision())
	}
	for _, m := range s.members {
		_, _ = live.queries.changeAt(t.Context(), m.url, commonRevision)
	}
	recording.Save(t, *recordAs)
}
