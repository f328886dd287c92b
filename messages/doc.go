// Package messages has the protobuf messages and gRPC services of Troupe's API and of the
// traffic between nodes. It is generated from the .proto files in its directory.
package messages

//go:generate make -C .. generate
