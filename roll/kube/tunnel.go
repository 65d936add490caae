package kube

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os/exec"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/dialer"
)

// Forwarded reports whether every endpoint is an https URL on a loopback address, and so could be
// the local end of a port-forward.
func Forwarded(endpoints []string) bool {
	return !slices.ContainsFunc(endpoints, func(endpoint string) bool {
		u, err := url.Parse(endpoint)
		return err != nil || u.Scheme != "https" || !isLoopback(u.Hostname())
	})
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// Tunnel implements client.Tunnel with one `kubectl port-forward` for each pod or Service. Other
// hosts are dialed directly.
type Tunnel struct {
	kubectl kubectl
	dialer  dialer.Dialer
	running sync.WaitGroup

	mu sync.Mutex
	// forwards maps each HOST:PORT to its forward. It is nil after Close.
	forwards map[string]*forward
}

// NewTunnel returns a tunnel that uses the given context of kubectl, or the current one if
// kubeContext is empty. It starts no process yet.
func NewTunnel(kubeContext string) *Tunnel {
	t := &Tunnel{forwards: map[string]*forward{}}
	if kubeContext != "" {
		t.kubectl.context.Store(&kubeContext)
	}
	return t
}

// Open starts a port-forward for each of the urls that needs one. It waits until the forwards are
// ready or have failed, except for those that replace an earlier forward to the same address.
func (t *Tunnel) Open(ctx context.Context, urls []string) {
	var all sync.WaitGroup
	defer all.Wait()
	for _, text := range urls {
		u, err := url.Parse(text)
		if err != nil {
			continue
		}
		if f := t.forwardTo(ctx, u.Host); f != nil && f.isFirst {
			all.Go(func() { _ = f.wait(ctx) }) // a dial reports the error
		}
	}
}

// DialContext connects to address, which is HOST:PORT. If address is a loopback address and the
// connection fails, it connects to any pod that has an open forward instead. Such an address is
// probably a port-forward that the user has started. That forward ends when its pod is replaced,
// which happens in every roll.
func (t *Tunnel) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if f := t.forwardTo(ctx, address); f != nil {
		if err := f.wait(ctx); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
		return t.dialer.DialContext(ctx, network, f.local)
	}
	conn, err := t.dialer.DialContext(ctx, network, address)
	if host, _, _ := net.SplitHostPort(address); err != nil && isLoopback(host) {
		if f := t.anyForward(); f != nil {
			return t.dialer.DialContext(ctx, network, f.local)
		}
	}
	return conn, err
}

// forwardTo returns the forward for an address, and starts one if none runs. It is nil for a host
// outside Kubernetes.
func (t *Tunnel) forwardTo(ctx context.Context, address string) *forward {
	host, port, _ := net.SplitHostPort(address)
	o, ok := objectOf(host)
	t.mu.Lock()
	defer t.mu.Unlock()
	if !ok || t.forwards == nil {
		return nil
	}
	old := t.forwards[address]
	if old != nil && !isClosed(old.ended) {
		return old
	}
	life, stop := context.WithCancel(context.WithoutCancel(ctx))
	f := &forward{isFirst: old == nil, stop: stop, ready: make(chan struct{}), ended: make(chan struct{})}
	t.forwards[address] = f
	t.running.Go(func() {
		defer stop()
		defer close(f.ended)
		f.err = f.run(life, &t.kubectl, o, port)
	})
	return f
}

func (t *Tunnel) anyForward() *forward {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.forwards {
		if isClosed(f.ready) && !isClosed(f.ended) {
			return f
		}
	}
	return nil
}

// Close ends all processes of kubectl, and waits for them.
func (t *Tunnel) Close() {
	t.mu.Lock()
	for _, f := range t.forwards {
		f.stop()
	}
	t.forwards = nil
	t.mu.Unlock()
	t.running.Wait()
}

// startLimit is the time that kubectl has to open its local port.
const startLimit = 15 * time.Second

// forward is one process of `kubectl port-forward`.
type forward struct {
	isFirst bool // whether this is the first forward to its address
	stop    context.CancelFunc
	ready   chan struct{} // closed when local is set
	local   string        // HOST:PORT
	ended   chan struct{} // closed when err is set
	err     error
}

// run runs `kubectl port-forward` until the process ends, and returns the reason why it ended.
func (f *forward) run(ctx context.Context, k *kubectl, o object, port string) error {
	argv, err := k.command(ctx, "port-forward", o, "--address=127.0.0.1", ":"+port)
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...) //nolint:gosec // objectOf has checked the names
	cmd.Env = append(cmd.Environ(), noPreferences)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	// Close the pipe too, because a credential plugin may keep it open after kubectl is killed.
	cmd.Cancel = func() error { return errors.Join(cmd.Process.Kill(), out.Close()) }
	if err = cmd.Start(); err != nil {
		return fmt.Errorf("port-forward to %s: %w", o, err)
	}

	startTimer := time.AfterFunc(startLimit, f.stop)
	defer startTimer.Stop()
	lastLine := "no answer"
	for lines := bufio.NewScanner(out); lines.Scan(); {
		lastLine = lines.Text()
		var local string
		if _, err = fmt.Sscanf(lastLine, "Forwarding from %s", &local); err == nil && startTimer.Stop() {
			f.local = local
			close(f.ready)
		}
	}

	f.stop()
	_ = cmd.Wait() // The last line of the output has the cause.
	return fmt.Errorf("kubectl port-forward to %s: %s", o, lastLine)
}

// wait returns nil once the local port is open.
func (f *forward) wait(ctx context.Context) error {
	select {
	case <-f.ready:
		return nil
	case <-f.ended:
		return f.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
