package rafthost

import (
	"context"
	"errors"
	"time"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/kit/sleep"
)

// Both ends keep an interrupted snapshot for resumeWindow, or for resumeGrace if other snapshots wait.
const (
	resumeWindow = time.Minute
	resumeGrace  = 5 * time.Second
	resumeRetry  = 200 * time.Millisecond // between two attempts
)

// progressInterval is the least time between two reports of a snapshot's progress. A report for each
// part would wake the raft loop up to a thousand times a second. Writers that wait for the snapshot
// get their credit with these reports, so the interval must stay short.
const progressInterval = 50 * time.Millisecond

var errNotSmall = errors.New("the snapshot is too large for the small lane")

// delivery is the sending end of one snapshot, over as many connections as it takes.
type delivery struct {
	box       *Outbox
	host      *Host
	shipment  Shipment
	lane      lane
	resumable bool

	id        uint64    // identifies the transfer across connections
	export    *Export   // nil until the receiver is ready
	confirmed uint64    // parts that the receiver had at the last reconnection
	advanced  time.Time // time of the last progress
	reported  time.Time // time at which the raft loop was last told of the progress
	furthest  int64     // highest byte position sent
}

// deliver sends a snapshot and returns nil once the receiver has installed it.
func (b *Outbox) deliver(ctx context.Context, h *Host, l lane, s Shipment) error {
	d := &delivery{box: b, host: h, shipment: s, lane: l, resumable: l != smallLane && b.o.Resumable(), id: newTransferID(l)}
	err := d.run(ctx)
	return errors.Join(err, d.close())
}

func (d *delivery) run(ctx context.Context) error {
	if err := d.openBeforeConnecting(); err != nil {
		return err
	}

	for {
		err := d.attempt(ctx)
		if !errors.Is(err, ErrInterrupted) || !d.mayResume() {
			return err
		}
		if !sleep.For(ctx, resumeRetry) {
			return err
		}
	}
}

// openBeforeConnecting takes the view if the first part is the head, which needs it.
func (d *delivery) openBeforeConnecting() error {
	switch {
	case d.lane == smallLane:
		return d.openIfSmall()
	case d.resumable:
		return nil
	}

	return d.open()
}

// openIfSmall asks for the size on the disk first, because opening counts all pairs. That size is compressed, and leaves
// the latest writes out, so the count decides.
func (d *delivery) openIfSmall() error {
	if err := d.box.checkIsSmallOnDisk(d.shipment.Group); err != nil {
		return err
	}

	if err := d.open(); err != nil {
		return err
	}
	if d.export.head.Bytes > d.box.o.SmallBytes {
		return errNotSmall
	}

	return nil
}

// checkIsSmallOnDisk returns errNotSmall if a group's files already exceed the size of a small snapshot.
func (b *Outbox) checkIsSmallOnDisk(group uint64) error {
	bytesOnDisk, err := b.o.DB.DiskUsage(store.GroupKey(group, store.SubState), store.GroupKey(group, store.SubBeyond))
	if err == nil && bytesOnDisk > b.o.SmallBytes {
		return errNotSmall
	}

	return err
}

// attempt uses one connection.
func (d *delivery) attempt(ctx context.Context) error {
	offer := d.resumable
	return d.box.o.Carrier(ctx, d.shipment.Node, func() ([]byte, error) {
		if offer {
			offer = false
			return raftwire.AppendSnapshotOffer(nil, d.id), nil
		}
		return d.next(ctx)
	}, func(parts uint64) error { return d.seek(ctx, parts) })
}

func (d *delivery) mayResume() bool {
	idle := time.Since(d.advanced)
	return d.resumable && d.export != nil && (idle < resumeGrace || (idle < resumeWindow && !d.box.waitsForOther(d.lane, d.shipment.Node)))
}

// seek continues after the parts that the receiver has. If it has none, the view is taken now:
// a snapshot must not age while it waits for its turn.
func (d *delivery) seek(ctx context.Context, parts uint64) error {
	switch {
	case !d.resumable:
		return nil
	case parts == 0 && d.export == nil:
		return d.open()
	case parts == 0 || d.export == nil:
		return errNoCheckpoint // the receiver has restarted; raft asks again if it still has to
	}
	if parts > d.confirmed {
		d.confirmed = parts
		d.advanced = time.Now()
	}
	d.box.resumed.Add(1)
	d.box.o.Log.InfoContext(ctx, "snapshot resumed", "group", d.shipment.Group, "to", d.shipment.Node, "parts", parts)
	return d.export.Resume(parts)
}

func (d *delivery) open() (err error) {
	d.export, err = NewExport(d.box.o.DB, d.shipment, ExportOptions{Estimate: d.resumable})
	return err
}

func (d *delivery) next(ctx context.Context) ([]byte, error) {
	part, err := d.export.Next()
	if err != nil {
		return nil, err // io.EOF too
	}
	d.box.bytes.Add(uint64(len(part)))
	if index, sent := d.export.Progress(); sent > d.furthest {
		d.furthest = sent
		d.advanced = time.Now()
		d.reportProgress(index, sent)
	}

	priority := d.box.o.Priority.priorityIn(d.lane, d.shipment.Group, d.shipment.To)
	return part, d.box.o.Pace(ctx, priority, len(part))
}

// reportProgress tells the raft loop how many bytes are sent, unless it was told a moment ago. The
// first part is reported at once, because that makes the leader retain its log.
func (d *delivery) reportProgress(index uint64, sent int64) {
	if time.Since(d.reported) < progressInterval {
		return
	}
	err := d.host.post(0, func(s *Stepper) { s.SnapshotProgress(d.shipment, index, sent) })
	if err == nil { // if the inbox is full, the next part reports for both
		d.reported = time.Now()
	}
}

func (d *delivery) close() error {
	if d.export == nil {
		return nil
	}
	return d.export.Close()
}
