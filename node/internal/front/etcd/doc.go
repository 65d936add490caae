// Package etcd serves etcd's v3 API over gRPC and through the JSON gateway. It keeps only the syntax: messages, error
// texts, watch ids and fragments. Package kv authorizes and executes the requests.
//
// methods.go lists the calls. Each is written once against a stream of messages, which grpc.go, shared.go and gateway.go provide.
package etcd
