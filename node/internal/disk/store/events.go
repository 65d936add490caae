package store

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// warnInterval rate-limits warnings about background errors that pebble retries.
const warnInterval = 10 * time.Second

// events is pebble's logger and event listener. A failed read, write or sync, or a corrupt block, is fatal:
// Options.Fatal is called once and ends the process. Pebble retries other background errors, such as a failed check of
// free space.
type events struct {
	log         *slog.Logger
	fatal       func(error)
	disk        *watchedFS
	once        sync.Once
	lastWarning atomic.Pointer[time.Time] // time of the last warning about a background error
}

// Infof discards pebble's messages about files and compactions.
func (e *events) Infof(string, ...any) {}

// Errorf logs an error from pebble.
func (e *events) Errorf(format string, args ...any) {
	e.log.Error("database error", "detail", fmt.Sprintf(format, args...))
}

// Fatalf reports a fatal error and never returns. Pebble relies on that: it would continue to write to a WAL that has
// lost data. A *DiskError among the arguments is reported as the cause.
func (e *events) Fatalf(format string, args ...any) {
	err := fmt.Errorf("database: "+format, args...)
	for _, arg := range args {
		cause, _ := arg.(error)
		if diskErr, ok := errors.AsType[*DiskError](cause); ok {
			err = diskErr
		}
	}
	e.reportFatal(err)
	select {}
}

// reportFatal calls Options.Fatal, at most once.
func (e *events) reportFatal(err error) {
	e.once.Do(func() {
		if e.fatal != nil {
			e.fatal(err)
		}
	})
}

// backgroundError handles an error of a flush or compaction. Pebble holds locks during the call.
func (e *events) backgroundError(err error) {
	diskErr, ok := errors.AsType[*DiskError](err)
	switch {
	case errors.Is(err, errPostponed):
	case errors.Is(err, pebble.ErrCancelledCompaction): // a flush that an ingest or an excise interrupted
	case ok:
		e.reportFatal(diskErr)
	case pebble.IsCorruptionError(err):
		e.reportFatal(fmt.Errorf("database in the background: %w: %w", ErrDamaged, err))
	default:
		now := time.Now()
		if last := e.lastWarning.Load(); (last == nil || now.Sub(*last) >= warnInterval) && e.lastWarning.CompareAndSwap(last, &now) {
			e.log.Warn("the database could not do work in the background, and tries again", "error", err.Error())
		}
	}
}

func (e *events) listener() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: e.backgroundError,
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			e.reportFatal(&DiskError{Op: "check", Path: i.Path, Offset: -1, Err: fmt.Errorf("%w: %w", ErrDamaged, i.Details)})
		},
		WriteStallBegin: func(i pebble.WriteStallBeginInfo) { e.log.Warn("writes stall", "reason", i.Reason) },
		WriteStallEnd:   func() { e.log.Info("writes go on") },
	}
}
