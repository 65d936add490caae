package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"strings"
	"time"

	"tidal/node/backup"
)

// beginRun stores a base and the first segment after it.
func (a *Archiver) beginRun(ctx context.Context) (*run, error) {
	status, err := a.status(ctx)
	if err != nil {
		return nil, err
	}
	name := newRunName(status.Time)
	r := newRun(a, folder{a.o.Store, path.Join(a.cluster.String(), name)}, name)
	a.o.Log.InfoContext(ctx, "base begun", "run", name, "tables", len(status.Tables))
	contents, copied, err := r.storeBackup(ctx, baseStem, nil)
	if err != nil {
		return nil, fmt.Errorf("store a base: %w", err)
	}
	m := manifest{Format: format, Cluster: contents.Cluster, ClusterID: a.cluster, Run: name, Parts: copied.Parts, Tables: len(contents.Tables)}
	m.Plain = plainTables(&contents)
	for _, gap := range contents.Missing {
		m.Missing = append(m.Missing, gap.Table)
	}
	content, err := json.Marshal(m)
	if err == nil {
		err = r.putPatiently(ctx, manifestName, content)
	}
	if err != nil {
		return nil, fmt.Errorf("store a base: %w", err)
	}
	a.o.Log.InfoContext(ctx, "base stored", "run", name, "tables", m.Tables, "bytes", contents.Size, "took", time.Since(r.began).Round(time.Millisecond))
	r.previous, r.copied = checksum(content), copied
	if err = r.firstRound(ctx); err != nil {
		return nil, err
	}
	a.report(func(h *Health) { h.Base = status.Time })
	return r, nil
}

// storeBackup stores a backup of some tables, or of all, in parts. It logs the tables that cannot be read.
func (r *run) storeBackup(ctx context.Context, stem string, tables []string) (backup.Contents, *tableCopy, error) {
	o := &r.a.o
	out := &partWriter{store: func(number int, content []byte) (string, error) {
		name := partName(stem, number, o.Recipients.extension())
		return name, r.putPatiently(ctx, name, content)
	}}
	encrypted, err := o.Recipients.Encrypt(out)
	if err != nil {
		return backup.Contents{}, nil, err
	}
	contents, err := backup.Create(ctx, o.Client, encrypted, backup.CreateOptions{
		Tables: tables, Rate: o.Rate, Warn: func(message string) { o.Log.WarnContext(ctx, "the backup has a problem", "problem", message) },
	})
	if errors.Is(err, backup.ErrPartial) {
		o.Log.WarnContext(ctx, "some tables cannot be read", "missing", strings.Join(backup.DescribeGaps(contents.Missing), "; "))
		err = nil
	}
	if err == nil {
		err = errors.Join(r.a.checkCluster(contents.ClusterID), encrypted.Close())
	}
	if err == nil {
		err = out.flush()
	}
	if plain := plainTables(&contents); err == nil && len(plain) > 0 {
		o.Log.WarnContext(ctx, "the changes of tables without history are only in the bases", "tables", strings.Join(plain, ","))
	}
	copied := &tableCopy{Parts: out.parts}
	for _, t := range contents.Tables {
		if t.Unswitched { // its log cannot be followed from there, so it is copied again
			t.Revision = 0
		}
		copied.Tables = append(copied.Tables, copiedTable{Name: t.Name, ID: t.Position.Table, Revision: t.Revision, Time: t.Time})
	}
	return contents, copied, err
}

func plainTables(c *backup.Contents) (names []string) {
	for _, t := range c.Tables {
		if t.History == "" {
			names = append(names, t.Name)
		}
	}
	return names
}

// copyResult is the end of a copy in the background.
type copyResult struct {
	copied *tableCopy
	err    error
}

// startCopy copies tables in the background, so that a large one delays no other table's changes.
func (r *run) startCopy(ctx context.Context, tables []string) {
	r.copies++
	done, stem := make(chan copyResult, 1), fmt.Sprintf("%s-%06d", copyStem, r.copies)
	r.copying = done
	go func() { // follow waits for the result
		_, copied, err := r.storeBackup(ctx, stem, tables)
		done <- copyResult{copied, err}
	}()
}

// endCopy takes the result of a copy, which the next segment announces.
func (r *run) endCopy(ctx context.Context, result copyResult) {
	r.copying = nil
	if result.err == nil {
		r.copied, r.copyPause, r.copyAt = result.copied, 0, time.Now().Add(r.a.o.Every)
		return
	}
	r.copyPause = min(max(2*r.copyPause, r.a.o.Every), longestCopyPause)
	r.copyAt = time.Now().Add(r.copyPause)
	if ctx.Err() == nil {
		r.a.report(func(h *Health) { h.Failures++ })
		r.a.o.Log.WarnContext(ctx, "tables were not copied", "error", result.err, "retry_in", r.copyPause)
	}
}
