// Package envelope encodes and decodes the single message type that nodes exchange. An
// envelope carries a request, such as a command to the registry actor, or its response.
// Input from another node is untrusted: decoding any bytes returns a value or an error.
package envelope

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// Version is the protocol version. A peer that uses a higher version gets an error response.
const Version = 1

// Max is the size limit of a body in bytes. The transport sends envelopes one at a time and has a higher
// limit, so it never drops one for its size.
const Max = 16 << 20

// Request returns a request envelope. A nil body is empty.
func Request(kind messages.EnvelopeKind, id uint64, body []byte) *messages.Envelope {
	return &messages.Envelope{Version: Version, Kind: kind, Id: id, Body: body}
}

// Answer returns the response to the request with that ID.
func Answer(kind messages.EnvelopeKind, id uint64, body []byte) *messages.Envelope {
	return &messages.Envelope{Version: Version, Kind: kind, Id: id, Answer: true, Body: body}
}

// Unanswered returns a response that explains why a request was not handled. leader is the leader's node name,
// if known.
func Unanswered(id uint64, cause messages.RequestUnanswered_Cause, reason, leader string) *messages.Envelope {
	return Answer(messages.EnvelopeKind_ENVELOPE_KIND_REQUEST_UNANSWERED, id,
		marshal(&messages.RequestUnanswered{Cause: cause, Reason: reason, Leader: leader}))
}

// Reached returns a response that carries a journal sequence number.
func Reached(id, sequence uint64) *messages.Envelope {
	return Answer(messages.EnvelopeKind_ENVELOPE_KIND_SEQUENCE_REACHED, id, marshal(&messages.SequenceReached{Sequence: sequence}))
}

// EncodeFault returns the body of a heartbeat, in which a node reports its fault, if any.
func EncodeFault(f liveness.Fault) []byte {
	return marshal(&messages.SendHeartbeat{Fault: f.Reason, Detail: strings.ToValidUTF8(f.Detail, "?")})
}

// DecodeFault returns the fault in a heartbeat's body, with a detail of limited length. A
// malformed body has no fault: the heartbeat still shows that the node is alive.
func DecodeFault(body []byte) liveness.Fault {
	var m messages.SendHeartbeat
	if len(body) == 0 || proto.Unmarshal(body, &m) != nil {
		return liveness.Fault{}
	}
	return liveness.Fault{Reason: fmt.Sprintf("%.64s", m.GetFault()), Detail: fmt.Sprintf("%.256s", m.GetDetail())}
}

// EncodeHeard returns the body of a heartbeat response.
func EncodeHeard(h liveness.Heard) []byte {
	return marshal(&messages.HeartbeatHeard{Epoch: EncodeEpoch(h.Epoch), Lease: durationpb.New(h.Lease)})
}

// DecodeHeard is the inverse of [EncodeHeard]. The caller supplies the heartbeat's number, which is not in the
// body.
func DecodeHeard(body []byte, number uint64) (liveness.Heard, error) {
	var m messages.HeartbeatHeard
	if err := proto.Unmarshal(body, &m); err != nil {
		return liveness.Heard{}, fmt.Errorf("decode a heartbeat response: %w", err)
	}
	lease := m.GetLease().AsDuration()
	if lease < 0 {
		return liveness.Heard{}, fmt.Errorf("decode a heartbeat response: invalid lease duration %s", lease)
	}
	e := m.GetEpoch()
	return liveness.Heard{Number: number, Epoch: journal.Epoch{Incarnation: e.GetIncarnation(), Term: e.GetTerm()}, Lease: lease}, nil
}

// Sign records the sender's identity in e. The receiver calls it after verifying the sender's certificate.
func Sign(e *messages.Envelope, who pki.Identity) {
	e.Cluster = who.Cluster
	e.Node = who.Node
	e.Machine = who.Machine
	e.Server = who.Server
}

// Sender returns the identity that [Sign] recorded.
func Sender(e *messages.Envelope) pki.Identity {
	return pki.Identity{Cluster: e.GetCluster(), Node: e.GetNode(), Machine: e.GetMachine(), Server: e.GetServer()}
}

// Epoch returns the leader epoch in e.
func Epoch(e *messages.Envelope) journal.Epoch {
	return journal.Epoch{Incarnation: e.GetEpoch().GetIncarnation(), Term: e.GetEpoch().GetTerm()}
}

// EncodeEpoch converts e to its wire format.
func EncodeEpoch(e journal.Epoch) *messages.EnvelopeEpoch {
	return &messages.EnvelopeEpoch{Incarnation: e.Incarnation, Term: e.Term}
}

// marshal encodes a message whose strings are UTF-8, which cannot fail.
func marshal(m proto.Message) []byte {
	data, err := proto.Marshal(m)
	if err != nil {
		return nil
	}
	return data
}
