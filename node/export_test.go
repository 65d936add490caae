package node

import "tidal/node/internal/rows/kv"

// WithFrontEnd makes the node give its entry for row requests to f.
func (o *Options) WithFrontEnd(f func(*kv.Service)) { o.frontEnd = f }
