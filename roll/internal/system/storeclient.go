package system

import "context"

// StoreClient is implemented by a Cluster whose leader holds its lock in another system, such as etcd.
type StoreClient interface {
	// AwaitStoreContact waits for evidence that the leader has renewed its lock since the call began. The
	// text of the error continues a sentence that begins with the node.
	AwaitStoreContact(ctx context.Context, leader string) error
}
