package metrics

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Limits of the metrics port, whose clients are not authenticated.
const (
	metricsTimeout     = 10 * time.Second
	metricsHeaderBytes = 16 << 10
)

// Serve answers scrapes on at most limit connections, until ctx ends. It returns the error that ended the server, once no
// scrape reads storage any more.
func (m *Meters) Serve(ctx context.Context, l net.Listener, limit int, log *slog.Logger) error {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", m.Handler())
	open := &scrapers{limit: limit}
	defer open.served.Wait()
	web := &http.Server{
		Handler: mux, ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout, MaxHeaderBytes: metricsHeaderBytes,
		ErrorLog:  slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		ConnState: open.track,
	}
	web.SetKeepAlivesEnabled(false) // an idle scraper would hold one of the few connections
	defer context.AfterFunc(ctx, func() { _ = web.Close() })()
	log.InfoContext(ctx, "serving metrics", "address", l.Addr().String())
	return web.Serve(l)
}

// scrapers are the connections of the metrics port. Beyond the limit the oldest is closed, so idle ones delay no scrape.
type scrapers struct {
	limit  int
	served sync.WaitGroup

	mu   sync.Mutex
	open []net.Conn // oldest first
}

// track implements http.Server.ConnState.
func (s *scrapers) track(c net.Conn, state http.ConnState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch state {
	case http.StateNew:
		s.served.Add(1)
		s.open = append(s.open, c)
		if len(s.open) > s.limit {
			_ = s.open[0].Close() // it may be closed already
			s.open = slices.Delete(s.open, 0, 1)
		}
	case http.StateClosed:
		s.open = slices.DeleteFunc(s.open, func(other net.Conn) bool { return other == c })
		s.served.Done()
	default:
	}
}
