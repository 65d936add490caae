//go:build unix

package backup_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/backup/bucket"
	"tidal/node/kit/sleep"
)

// faultyStore is a bucket in memory.
type faultyStore struct {
	mu      sync.Mutex
	objects map[string][]byte
	order   []string // in which they were stored
	cold    map[string]bool
	faults  map[request]error
	latency time.Duration
	quota   int // bytes; 0: none

	requests map[string]int // by verb
	written  int            // bytes
}

// request selects the requests that a fault hits.
type request struct{ verb, kind string }

var (
	errDown       = errors.New("the bucket is down")
	errAnswerLost = errors.New("the answer is lost")
)

func objectKinds() []string { return []string{"base.json", "base-", "copy-", "note-", "0"} } // a segment begins with its number

func newFaultyStore() *faultyStore {
	return &faultyStore{objects: map[string][]byte{}, cold: map[string]bool{}, faults: map[request]error{}, requests: map[string]int{}}
}

func (s *faultyStore) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *faultyStore) serve(ctx context.Context, verb, name string, do func() error) error {
	if !sleep.For(ctx, s.latency) {
		return ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests[verb]++
	for r, err := range s.faults {
		if !strings.HasPrefix(verb, r.verb) || !strings.HasPrefix(path.Base(name), r.kind) {
			continue
		}
		if errors.Is(err, errAnswerLost) {
			return cmp.Or(do(), err)
		}
		return err
	}
	return do()
}

func (s *faultyStore) Put(ctx context.Context, name string, content io.Reader, size int64) error {
	return s.serve(ctx, "put", name, func() (err error) {
		if _, exists := s.objects[name]; exists {
			return fs.ErrExist
		}
		if s.quota > 0 && s.usedLocked()+int(size) > s.quota {
			return fmt.Errorf("%w: %w", bucket.ErrRefused, bucket.ErrFull)
		}
		s.objects[name], err = io.ReadAll(content)
		s.order = append(s.order, name)
		s.written += len(s.objects[name])
		return err
	})
}

func (s *faultyStore) Get(ctx context.Context, name string) (body io.ReadCloser, err error) {
	err = s.serve(ctx, "get", name, func() error {
		content, exists := s.objects[name]
		if !exists {
			return fs.ErrNotExist
		}
		if s.cold[name] {
			return fmt.Errorf("%s: %w: %w", name, bucket.ErrRefused, bucket.ErrCold)
		}
		body = io.NopCloser(bytes.NewReader(content))
		return nil
	})
	return body, err
}

func (s *faultyStore) List(ctx context.Context, folder string) ([]bucket.Entry, error) {
	entries := map[string]bucket.Entry{}
	err := s.serve(ctx, "list", folder, func() error {
		for name, content := range s.objects {
			if rest, inside := strings.CutPrefix(name, strings.TrimPrefix(folder+"/", "/")); inside {
				first, _, isFolder := strings.Cut(rest, "/")
				entries[first] = bucket.Entry{Name: first, Size: int64(len(content)), Folder: isFolder, Cold: s.cold[name]}
			}
		}
		return nil
	})
	return slices.Collect(maps.Values(entries)), err
}

func (s *faultyStore) Delete(ctx context.Context, name string) error {
	return s.serve(ctx, "delete", name, func() error {
		delete(s.objects, name)
		return nil
	})
}

func (s *faultyStore) fail(r request, err error) (end func()) {
	s.locked(func() { s.faults[r] = err })
	return func() { s.locked(func() { delete(s.faults, r) }) }
}

func (s *faultyStore) usedLocked() (used int) {
	for _, content := range s.objects {
		used += len(content)
	}
	return used
}

// fill sets a quota that leaves some bytes free.
func (s *faultyStore) fill(free int) (end func()) {
	s.locked(func() { s.quota = s.usedLocked() + free })
	return func() { s.locked(func() { s.quota = 0 }) }
}

// deleteAll deletes the objects whose names contain a text.
func (s *faultyStore) deleteAll(text string) {
	s.locked(func() {
		maps.DeleteFunc(s.objects, func(name string, _ []byte) bool { return strings.Contains(name, text) })
	})
}

// names returns the objects of a kind, the last one first.
func (s *faultyStore) names(kind string) (names []string) {
	s.locked(func() {
		for _, name := range slices.Backward(s.order) {
			if len(s.objects[name]) > 0 && strings.HasPrefix(path.Base(name), kind) {
				names = append(names, name)
			}
		}
	})
	return names
}

func damages() []string { return []string{"deleted", "emptied", "truncated", "changed", "cold"} }

func (s *faultyStore) damage(name, how string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	content := slices.Clone(s.objects[name])
	switch how {
	case "deleted":
		delete(s.objects, name)
	case "emptied":
		s.objects[name] = nil
	case "truncated":
		s.objects[name] = content[:len(content)/2]
	case "changed":
		content[len(content)/2] ^= 0x10
		s.objects[name] = content
	case "cold":
		s.cold[name] = true
	}
}

// frozen returns the bucket as it is, for a reader.
func (s *faultyStore) frozen() *faultyStore {
	c := newFaultyStore()
	s.locked(func() {
		c.objects = maps.Clone(s.objects)
		c.cold = maps.Clone(s.cold)
		c.faults = maps.Clone(s.faults)
	})
	return c
}

// processStore is the bucket for one archiver, which writes nothing once it is killed.
type processStore struct {
	*faultyStore

	killed atomic.Bool
}

func (s *processStore) Put(ctx context.Context, name string, content io.Reader, size int64) error {
	if s.killed.Load() {
		return errDown
	}
	return s.faultyStore.Put(ctx, name, content, size)
}

func (s *processStore) Delete(ctx context.Context, name string) error {
	if s.killed.Load() {
		return errDown
	}
	return s.faultyStore.Delete(ctx, name)
}
