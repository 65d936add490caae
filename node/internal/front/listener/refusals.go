package listener

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"
)

// refusalInterval is the shortest time between two warnings of refused handshakes.
const refusalInterval = 10 * time.Second

// refusals logs why handshakes fail. Many clients show only a timeout.
type refusals struct {
	log *slog.Logger

	mu      sync.Mutex
	last    time.Time // of a warning
	skipped int       // since then
}

// note takes the result of a handshake.
func (r *refusals) note(ctx context.Context, client net.Addr, err error) {
	if err == nil || ctx.Err() != nil || hasLeft(err) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.last) < refusalInterval {
		r.skipped++
		return
	}
	r.log.WarnContext(ctx, "a TLS handshake was refused", "client", client.String(), "cause", fmt.Sprintf("%.300s", err), "others_not_logged", r.skipped)
	r.last = time.Now()
	r.skipped = 0
}

// hasLeft reports whether a client has only gone away or kept silent, as a probe of the port does.
func hasLeft(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return failed.Op != "remote error" // crypto/tls's name for the client's alert
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
