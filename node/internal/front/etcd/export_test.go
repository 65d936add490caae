package etcd

// LimitCalls lowers the number of open calls for which the service has room.
func (s *Service) LimitCalls(n int64) { s.calls.Limit = n * callBytes }

// LimitStreams lowers the number of streams for which the service has room.
func (s *Service) LimitStreams(n int64) { s.streams.Limit = n * streamBytes }

// LimitRenewals lowers the number of renewals for which the service has room.
func (s *Service) LimitRenewals(n int64) { s.renewals.Limit = n * callBytes }
