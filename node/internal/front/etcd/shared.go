package etcd

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
)

// ServeCall answers a gRPC call on a connection that net/http serves. grpc.Server.ServeHTTP would read every request
// ahead, whether the node has room for it or not.
func (s *Service) ServeCall(w http.ResponseWriter, r *http.Request, client *server.EtcdClient, waiters kv.Waiters) {
	w.Header().Set("Content-Type", "application/grpc")
	m := s.method(r.URL.Path)
	ctx := r.Context()
	if timeout, given := parseTimeout(r.Header.Get("Grpc-Timeout")); given {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	x := &sharedCall{httpCall: newHTTPCall(w, r, client)}
	c := &call{transport: x, s: s, ending: client.Leaving()}
	x.messages = messages{in: requestBody{r}, call: c, arriving: make(chan struct{}, 1), waiters: waiters, input: r.Body, codec: newCodec()}
	result := status.Convert(x.serve(ctx, m, c, client, rpctypes.MetadataRequireLeaderKey))
	prefix := "" // a call without a response has only headers, and its client may repeat it
	if x.responded {
		prefix = http.TrailerPrefix
	}
	w.Header().Set(prefix+"Grpc-Status", strconv.Itoa(int(result.Code())))
	w.Header().Set(prefix+"Grpc-Message", url.PathEscape(result.Message()))
}

// parseTimeout reads the header grpc-timeout.
func parseTimeout(text string) (_ time.Duration, given bool) {
	if text == "" {
		return 0, false
	}
	units := map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond}
	unit := units[text[len(text)-1]]
	n, err := strconv.ParseUint(text[:len(text)-1], 10, 32)
	if err != nil || unit == 0 || n > uint64(math.MaxInt64/unit) {
		return 0, false
	}
	return time.Duration(n) * unit, true
}

// sharedCall implements transport.
type sharedCall struct {
	*httpCall
	messages

	responded bool
}

func (x *sharedCall) send(_ context.Context, m proto.Message, reservation *answer.Reservation) error {
	defer reservation.Release()
	frame, err := proto.MarshalOptions{}.MarshalAppend(make([]byte, messageHeader), m)
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	binary.BigEndian.PutUint32(frame[1:], uint32(len(frame)-messageHeader))
	reservation.Shrink(cap(frame))
	x.responded = true
	return x.sendPart(frame, true, reservation)
}

// requestBody implements messageReader.
type requestBody struct{ r *http.Request }

// RecvCompress implements messageReader.
func (b requestBody) RecvCompress() string { return b.r.Header.Get("Grpc-Encoding") }

// ReadMessageHeader implements messageReader.
func (b requestBody) ReadMessageHeader(header []byte) error {
	_, err := io.ReadFull(b.r.Body, header)
	return err
}

// Read implements messageReader.
func (b requestBody) Read(n int) (mem.BufferSlice, error) {
	message := make([]byte, n)
	_, err := io.ReadFull(b.r.Body, message)
	return mem.BufferSlice{mem.SliceBuffer(message)}, err
}
