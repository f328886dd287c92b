// Package messages has the protobuf messages and gRPC services of Troupe's API and of the
// traffic between nodes. It is generated from the .proto files in its directory.
//
// Every RPC declares the option idempotency_level. NO_SIDE_EFFECTS lets the SDK repeat a call on
// another server after a lost response. With IDEMPOTENCY_UNKNOWN, the SDK reports that the outcome
// is unknown, unless the request carries an idempotency key, as the writes of objects do.
package messages

//go:generate make -C .. generate
