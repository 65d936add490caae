package kv

import (
	"context"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// Locks lists the locks and elections that follow the convention of etcd's package concurrency.
func (s *Service) Locks(ctx context.Context, c Caller) (api.LockList, error) {
	a, err := s.lease(ctx, c, api.OpLeases, history.LeaseRequest{Locks: true})
	if err != nil {
		return api.LockList{}, err
	}
	rows := make([]api.HistoryRow, len(a.Result.Rows))
	for i := range rows {
		rows[i] = rowOf(a.Table, &a.Result.Rows[i], true)
	}
	return api.LockList{Locks: locksOf(rows)}, nil
}

// locksOf returns the locks for which some of the rows contend, sorted by name. Each is held by the oldest row below
// its name, which may be no contender.
func locksOf(rows []api.HistoryRow) []api.Lock {
	locks := map[string]*api.Lock{}
	for _, row := range rows {
		if name := parentOf(row.Key); row.Contends(name) {
			if locks[name] == nil {
				locks[name] = &api.Lock{Name: name, Holder: row}
			}
			locks[name].Waiters++
		}
	}
	for _, row := range rows {
		for key := row.Key; strings.Contains(key, "/"); key = parentOf(key) {
			if l := locks[parentOf(key)]; l != nil && row.Created.Index < l.Holder.Created.Index {
				l.Holder = row
			}
		}
	}
	list := make([]api.Lock, 0, len(locks))
	for _, l := range locks {
		if l.Holder.Contends(l.Name) {
			l.Waiters--
		}
		list = append(list, *l)
	}
	slices.SortFunc(list, func(a, b api.Lock) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// parentOf returns a key without its last slash and what follows it.
func parentOf(key string) string { return key[:max(0, strings.LastIndexByte(key, '/'))] }
