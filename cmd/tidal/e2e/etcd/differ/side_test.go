package differ_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	firstRev = 3 // relative revision at the start of a seed
	ok       = "OK"
	patience = 20 * time.Second
)

// side is one server. Its methods take and return relative revisions.
type side struct {
	name     string
	conn     *grpc.ClientConn
	offset   int64 // the server's revision minus the relative one
	stream   pb.Watch_WatchClient
	incoming chan *pb.WatchResponse
	broken   error // why incoming was closed
	watches  map[int64]*watch
}

type watch struct {
	req    *pb.WatchCreateRequest
	events []*mvccpb.Event // not compared yet
	done   int64           // the server has declared all revisions up to this one delivered
}

func (w *watch) event(i int) *mvccpb.Event {
	if i < len(w.events) {
		return w.events[i]
	}
	return nil
}

var everything = []byte{0}

func (s *side) begin(ctx context.Context) error {
	kv := pb.NewKVClient(s.conn)
	r, err := kv.Range(ctx, &pb.RangeRequest{Key: everything, RangeEnd: everything, CountOnly: true})
	if err != nil {
		return err
	}
	if r.Count > 0 {
		return fmt.Errorf("%s has %d keys: it must be empty", s.conn.Target(), r.Count)
	}
	if _, err = kv.Put(ctx, &pb.PutRequest{Key: []byte("start")}); err != nil {
		return err
	}
	d, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("start")})
	if err != nil {
		return err
	}
	if _, err = kv.Compact(ctx, &pb.CompactionRequest{Revision: d.Header.Revision, Physical: true}); err != nil {
		return err
	}
	s.offset = d.Header.Revision - firstRev
	return nil
}

func (s *side) openStream(ctx context.Context) (err error) {
	s.watches, s.incoming = map[int64]*watch{}, make(chan *pb.WatchResponse, 1<<16)
	if s.stream, err = pb.NewWatchClient(s.conn).Watch(ctx); err != nil {
		return err
	}
	go func() {
		defer close(s.incoming)
		for {
			resp, err := s.stream.Recv()
			s.broken = err
			if err != nil {
				return
			}
			shift(resp.ProtoReflect(), -s.offset)
			s.incoming <- resp
		}
	}()
	return nil
}

// cleanUp removes what a seed wrote. A failure shows at the next begin.
func (s *side) cleanUp() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for i := range int64(leases) {
		_, _ = pb.NewLeaseClient(s.conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: firstLease + i})
	}
	_, _ = pb.NewKVClient(s.conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: everything, RangeEnd: everything})
}

// shift adds delta to each revision in m, and clears the fields that identify a server.
func shift(m protoreflect.Message, delta int64) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch name := string(f.Name()); {
		case f.Message() != nil && f.IsList():
			for i := range v.List().Len() {
				shift(v.List().Get(i).Message(), delta)
			}
		case f.Message() != nil:
			shift(v.Message(), delta)
		case name == "cluster_id" || name == "member_id" || name == "raft_term":
			m.Clear(f)
		case (strings.HasSuffix(name, "revision") || name == "rev") && v.Int() > 0:
			m.Set(f, protoreflect.ValueOfInt64(v.Int()+delta))
		}
		return true
	})
}

// call returns the response, and ok or the error's code and text. It also works for one exchange on a stream.
func (s *side) call(ctx context.Context, method string, req, empty proto.Message) (proto.Message, string) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	req, resp := proto.Clone(req), proto.Clone(empty)
	shift(req.ProtoReflect(), s.offset)
	if !strings.Contains(method, ".") {
		method = "etcdserverpb." + method
	}
	if err := s.conn.Invoke(ctx, "/"+method, req, resp); err != nil {
		return empty, fmt.Sprintf("%s: %s", status.Code(err), status.Convert(err).Message())
	}
	shift(resp.ProtoReflect(), -s.offset)
	switch r := resp.(type) { // remove what the API leaves open
	case *pb.RangeResponse:
		clearLeases(req.(*pb.RangeRequest), r)
	case *pb.TxnResponse:
		clearTxnLeases(req.(*pb.TxnRequest), r)
	case *pb.LeaseTimeToLiveResponse:
		slices.SortFunc(r.Keys, bytes.Compare)
		if r.TTL > 0 && r.TTL <= r.GrantedTTL {
			r.TTL = r.GrantedTTL
		}
	case *v3electionpb.CampaignResponse: // etcd has the revision of the campaign's start, and tidal that of its end
		r.Header = nil
	case *pb.LeaseLeasesResponse:
		slices.SortFunc(r.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	}
	return resp, ok
}

// clearLeases removes the leases from a range of keys only. etcd 3.6 and tidal return them, and etcd 3.7 mostly does not.
func clearLeases(req *pb.RangeRequest, resp *pb.RangeResponse) {
	for _, kv := range resp.GetKvs() {
		if req.GetKeysOnly() {
			kv.Lease = 0
		}
	}
}

func clearTxnLeases(req *pb.TxnRequest, resp *pb.TxnResponse) {
	ops := req.GetFailure()
	if resp.GetSucceeded() {
		ops = req.GetSuccess()
	}
	for i := range min(len(ops), len(resp.GetResponses())) {
		clearLeases(ops[i].GetRequestRange(), resp.Responses[i].GetResponseRange())
		clearTxnLeases(ops[i].GetRequestTxn(), resp.Responses[i].GetResponseTxn())
	}
}

// await records events until want accepts another response. While nothing arrives, it calls idle.
func (s *side) await(ctx context.Context, want func(*pb.WatchResponse) bool, idle func() error) (*pb.WatchResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return nil, errors.New("no response in time")
		case <-time.After(25 * time.Millisecond):
			if idle != nil {
				if err := idle(); err != nil {
					return nil, err
				}
			}
		case resp, open := <-s.incoming:
			if !open {
				return nil, fmt.Errorf("the stream ended: %w", s.broken)
			}
			if err := s.record(resp); err != nil {
				return nil, err
			}
			if len(resp.Events) == 0 && want(resp) {
				return resp, nil
			}
		}
	}
}

// record checks the rules that clients rely on when they resume: a revision is never split between responses, and no
// event follows a progress notification that covers it.
func (s *side) record(resp *pb.WatchResponse) error {
	if resp.Created || resp.Canceled {
		return nil
	}
	if len(resp.Events) == 0 {
		for id, w := range s.watches {
			if resp.WatchId != -1 && resp.WatchId != id {
				continue
			}
			if resp.Header.GetRevision() < w.done {
				return fmt.Errorf("watch %d: progress %d follows %d", id, resp.Header.GetRevision(), w.done)
			}
			w.done = resp.Header.GetRevision()
		}
		return nil
	}
	w := s.watches[resp.WatchId]
	if w == nil {
		return fmt.Errorf("events for watch %d, which is not running", resp.WatchId)
	}
	if rev := resp.Events[0].Kv.ModRevision; rev <= w.done {
		return fmt.Errorf("watch %v: an event of revision %d follows the end of revision %d", w.req, rev, w.done)
	}
	w.done = resp.Events[len(resp.Events)-1].Kv.ModRevision
	w.events = append(w.events, resp.Events...)
	return nil
}

// create starts a watch and describes the answer. For a compacted start it also describes the cancellation.
func (s *side) create(ctx context.Context, req *pb.WatchCreateRequest, tooOld bool) (string, error) {
	sent := proto.CloneOf(req)
	shift(sent.ProtoReflect(), s.offset)
	if err := s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: sent}}); err != nil {
		return "", err
	}
	resp, err := s.await(ctx, func(r *pb.WatchResponse) bool { return r.Created }, nil)
	if err != nil {
		return "", err
	}
	text := fmt.Sprintf("id %d, revision %d, canceled %t %q", resp.WatchId, resp.Header.GetRevision(), resp.Canceled, resp.CancelReason)
	switch {
	case resp.Canceled:
		return text, nil
	case !tooOld:
		s.watches[req.WatchId] = &watch{req: req}
		return text, nil
	}
	if resp, err = s.await(ctx, func(r *pb.WatchResponse) bool { return r.Canceled && r.WatchId == req.WatchId }, nil); err != nil {
		return "", err
	}
	// etcd reports no progress on a stream until its compacted watches are cancelled.
	return fmt.Sprintf("%s, then compacted at %d", text, resp.CompactRevision), s.sendCancel(req.WatchId)
}

func (s *side) sendCancel(id int64) error {
	return s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
}

func (s *side) cancel(ctx context.Context, id int64) error {
	if err := s.sendCancel(id); err != nil {
		return err
	}
	_, err := s.await(ctx, func(r *pb.WatchResponse) bool { return r.Canceled && r.WatchId == id }, nil)
	delete(s.watches, id)
	return err
}

func (s *side) awaitProgress(ctx context.Context, rev int64) error {
	ask := func() error {
		return s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	}
	if err := ask(); err != nil {
		return err
	}
	_, err := s.await(ctx, func(r *pb.WatchResponse) bool {
		return r.WatchId == -1 && !r.Created && r.Header.GetRevision() >= rev
	}, ask)
	return err
}
