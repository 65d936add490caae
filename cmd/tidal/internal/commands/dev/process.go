package dev

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// pollInterval is the interval for polling the processes and their readiness.
const pollInterval = 50 * time.Millisecond

// process is a node that this program started.
type process struct {
	node     devNode
	log      string // path
	logStart int64  // offset of this run in the log
}

// processEnd is the exit of a node's process.
type processEnd struct {
	*process
	err error // nil: exit code 0
}

// text describes the exit, with the end of the log after a failure.
func (e processEnd) text() string {
	if e.err == nil {
		return fmt.Sprintf("node %s stopped", e.node.ID)
	}
	return fmt.Sprintf("node %s ended: %v\n%s", e.node.ID, e.err, e.tail())
}

// tail returns the log's path and the last lines of this run.
func (p *process) tail() string {
	const lines, most = 15, 64 << 10
	f, err := os.Open(p.log)
	if err != nil {
		return err.Error()
	}
	defer f.Close() //nolint:errcheck // only read
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err.Error()
	}
	text, err := io.ReadAll(io.NewSectionReader(f, max(p.logStart, size-most), most))
	if err != nil {
		return err.Error()
	}
	all := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
	all = all[max(0, len(all)-lines):]
	return fmt.Sprintf("the end of %s:\n  %s", p.log, bytes.Join(all, []byte("\n  ")))
}

// start starts the nodes that are not running. It fails at once on an occupied port, for which
// the node itself would wait.
func (f *fleet) start(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	for i := range f.state.Nodes {
		n := &f.state.Nodes[i]
		if n.isRemoved || f.runs(*n) {
			continue
		}
		if !portFree(n.address()) {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("another process listens on %s, the address of node %s", n.address(), n.ID)),
				"end that process, or make a cluster in another folder")
		}
		p, err := f.startNode(ctx, program, n)
		if err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("start node %s: %w", n.ID, err))
		}
		f.running[n.ID] = p
		// Save the pid now, so that `dev stop` finds the node even if this process dies.
		if err := f.save(); err != nil {
			return err
		}
	}
	return nil
}

func (f *fleet) startNode(ctx context.Context, program string, n *devNode) (*process, error) {
	log, err := os.OpenFile(f.logPath(*n), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := log.Stat()
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	p := &process{log: f.logPath(*n), logStart: info.Size()}
	// The node gets its own session, out of reach of Ctrl-C: it must outlive this process or stop
	// gracefully.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), program, "serve", "--config", f.configPath(*n)) //nolint:gosec // this program itself
	cmd.Stdout = log
	cmd.Stderr = log
	// Set in the environment, so that it also holds for the files of existing directories.
	cmd.Env = append(nodeEnviron(os.Environ()), "TIDAL_NODE_DRAIN_DELAY=0s")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	n.PID = cmd.Process.Pid
	p.node = *n
	// The goroutine ends with the child or, with --detach, with this process.
	go func() {
		err := cmd.Wait()
		f.ended <- processEnd{process: p, err: errors.Join(err, log.Close())}
	}()
	return p, nil
}

// nodeEnviron removes the variables that would override the node's file.
func nodeEnviron(environ []string) []string {
	return slices.DeleteFunc(environ, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return slices.ContainsFunc(config.Keys(), func(k config.Key) bool { return k.Env() == name })
	})
}

// waitReady waits until every node is ready.
func (f *fleet) waitReady(ctx context.Context, cl *client.Client) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, errNotReady)
	defer cancel()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		waiting, why := notReady(ctx, cl, f.members())
		if len(waiting) == 0 {
			return nil
		}
		select {
		case end := <-f.ended:
			delete(f.running, end.node.ID)
			return fault.WithCode(fault.Config, errors.New(end.text()))
		case <-ctx.Done():
			if !errors.Is(context.Cause(ctx), errNotReady) {
				return ctx.Err()
			}
			n := waiting[0]
			return fault.WithHint(fault.WithCode(fault.NotReady, fmt.Errorf("node %s is not ready after %s: %s", n.ID, readyTimeout, why)),
				"its log is "+f.logPath(n))
		case <-tick.C:
		}
	}
}

var errNotReady = errors.New("the nodes are not ready")

// notReady returns the nodes that are not ready, and the reason of the first.
func notReady(ctx context.Context, cl *client.Client, nodes []devNode) (waiting []devNode, why string) {
	for _, n := range nodes {
		h, err := cl.Health(ctx, n.url())
		if err == nil && h.Status == "ok" {
			continue
		}
		waiting = append(waiting, n)
		switch {
		case why != "":
		case err != nil:
			why = err.Error()
		case len(h.Reasons) > 0:
			why = h.Reasons[0].Detail
		default:
			why = h.Status
		}
	}
	return waiting, why
}

// stop sends SIGTERM to all running nodes and waits for them.
func (f *fleet) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	for _, pid := range f.runningPIDs() {
		if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop process %d: %w", pid, err)
		}
	}
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		left := f.runningPIDs()
		if len(left) == 0 {
			return f.stopped()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fault.WithHint(fmt.Errorf("processes %v have not stopped yet: %w", left, ctx.Err()), "their logs are in "+f.logPath(devNode{ID: "*"}))
		}
	}
}

// stopped collects the exit errors of the child processes.
func (f *fleet) stopped() error {
	var problems []error
	for range f.running {
		if end := <-f.ended; end.err != nil {
			problems = append(problems, errors.New(end.text()))
		}
	}
	f.running = nil
	return errors.Join(problems...)
}

// runningPIDs returns the pids of the running nodes.
func (f *fleet) runningPIDs() []int {
	var pids []int
	for _, n := range f.state.Nodes {
		if f.runs(n) {
			pids = append(pids, n.PID)
		}
	}
	return pids
}

// stoppedMembers returns the members that are not running.
func (f *fleet) stoppedMembers() []devNode { return slices.DeleteFunc(f.members(), f.runs) }

// runs reports whether the node's last process is alive. Pids are reused, so its command line
// must name the node's file.
func (f *fleet) runs(n devNode) bool {
	return n.PID != 0 && strings.Contains(commandLine(n.PID), f.configPath(n))
}

// commandLine returns the command line of a process, or "" if the process is gone.
func commandLine(pid int) string {
	if text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cmdline"); err == nil {
		return strings.ReplaceAll(string(text), "\x00", " ")
	}
	if _, err := os.Stat("/proc/self/cmdline"); err == nil {
		return "" // Linux, so there is no such process
	}
	out, err := exec.Command("ps", "-ww", "-o", "command=", "-p", strconv.Itoa(pid)).Output() //nolint:gosec,noctx // a number; it does not block
	if err != nil {
		return ""
	}
	return string(out)
}

// awaitStops waits for nodes that are shutting down, so that they are not mistaken for running
// nodes. After the timeout they count as running.
func (f *fleet) awaitStops(ctx context.Context) error {
	if len(f.runningPIDs()) == 0 {
		return nil
	}
	cl, err := contexts.Target{ClusterContext: f.context()}.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	// by each node's last answer
	left := slices.Clone(f.state.Nodes)
	stops := map[string]bool{}
	for {
		left = slices.DeleteFunc(left, func(n devNode) bool {
			if h, err := cl.Health(ctx, n.url()); err == nil { // a node stops answering shortly before it exits
				stops[n.ID] = h.Phase == "drain" || h.Phase == "stop"
			}
			return !f.runs(n) || !stops[n.ID]
		})
		if len(left) == 0 {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}
