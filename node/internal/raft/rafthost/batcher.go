package rafthost

import "tidal/node/internal/format/raftwire"

// batcher collects the outgoing messages of all groups into one batch for each node.
type batcher struct {
	sender  Sender
	batches map[string][]byte // unsent messages by node; each is shorter than raftwire.MaxRaftBatch
	order   []string          // keys of batches in order of first use, for a deterministic flush
}

// add appends a message for replica to of g with encode, and sends the batch if it is full. A batch
// begins with pass, the number of the last sync. Messages to unknown replicas and to g itself are dropped.
func (o *batcher) add(g *group, to, pass uint64, encode func([]byte) []byte) {
	node := g.nodes[to]
	if node == "" || to == g.state.Replica {
		return
	}
	b, started := o.batches[node]
	if !started {
		o.order = append(o.order, node)
	}
	if len(b) == 0 {
		b = raftwire.AppendPass(raftwire.NewRaftBatch(), pass)
	}
	b = encode(b)
	if len(b) >= raftwire.MaxRaftBatch {
		o.sender.Send(node, b)
		b = nil
	}
	o.batches[node] = b
}

// flush sends all batches.
func (o *batcher) flush() {
	for _, node := range o.order {
		if b := o.batches[node]; len(b) > 0 {
			o.sender.Send(node, b)
		}
	}
	clear(o.batches)
	o.order = o.order[:0]
}
