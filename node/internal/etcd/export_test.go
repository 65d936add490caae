package etcd

// LimitCalls lowers the number of open calls for which the service has room.
func (s *Service) LimitCalls(n int64) { s.calls.Limit = n * callBytes }
