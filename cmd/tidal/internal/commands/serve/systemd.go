package serve

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"tidal/node"
)

// notifier returns a function that sends state changes to systemd, or nil without
// NOTIFY_SOCKET. See sd_notify(3).
func (a *app) notifier(ctx context.Context) func(node.Notice) {
	path, ok := a.Env("NOTIFY_SOCKET")
	if !ok || path == "" {
		return nil
	}
	return func(n node.Notice) {
		var state string
		switch n {
		case node.NoticeReady:
			state = "READY=1\nSTATUS=serving"
		case node.NoticeStopping:
			state = "STOPPING=1\nSTATUS=handing over, then stopping"
		case node.NoticeRestarting:
			state = reloading() + "STATUS=restarting in place"
		case node.NoticeReloading:
			state = reloading() + "STATUS=reloading the certificates"
		default:
			return
		}
		a.NotifySystemd(ctx, state)
	}
}

// reloading returns the message that tells systemd that a reload has begun. It includes a
// timestamp, because with Type=notify-reload, systemd compares that with the time at which it asked
// for the reload.
func reloading() string {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return "RELOADING=1\n"
	}
	return fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d\n", now.Nano()/1000)
}

// statusNotifier returns a function that sends status text to systemd, or nil without NOTIFY_SOCKET.
func (a *app) statusNotifier(ctx context.Context) func(text string) {
	path, ok := a.Env("NOTIFY_SOCKET")
	if !ok || path == "" {
		return nil
	}
	return func(text string) { a.NotifySystemd(ctx, "STATUS="+strings.ReplaceAll(text, "\n", "; ")) }
}

// watchdogNotifier returns a function that pings systemd's watchdog, or nil if the watchdog is off.
// However often the function is called, it sends at most four pings per watchdog period.
// sd_watchdog_enabled(3) recommends two.
func (a *app) watchdogNotifier(ctx context.Context) func() {
	path, _ := a.Env("NOTIFY_SOCKET")
	text, _ := a.Env("WATCHDOG_USEC")
	micros, err := strconv.ParseInt(text, 10, 64)
	pid, namesProcess := a.Env("WATCHDOG_PID")
	if path == "" || err != nil || micros <= 0 || (namesProcess && pid != strconv.Itoa(os.Getpid())) {
		return nil
	}
	var lastPing atomic.Pointer[time.Time]
	return func() {
		now, last := time.Now(), lastPing.Load()
		if (last == nil || now.Sub(*last) >= time.Duration(micros)*time.Microsecond/4) && lastPing.CompareAndSwap(last, &now) {
			a.NotifySystemd(ctx, "WATCHDOG=1")
		}
	}
}
