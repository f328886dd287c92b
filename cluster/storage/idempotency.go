package storage

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file implements the Idempotency-Key request header. Each write is a command to the registry actor, which
// remembers results by command ID. Deriving the ID from the client's key makes a retry return the first result.

// maxKeyLength is the length above which an Idempotency-Key is replaced by its hash. Every
// server keeps each key in memory for ten minutes.
const maxKeyLength = 128

type idempotencyKey struct{}

// idempotency is a client's key and what its request has written so far. An eviction, for
// example, writes its pod twice.
type idempotency struct {
	key string

	mu      sync.Mutex
	written map[api.Key][]api.Object // the object after each write
	replay  string                   // ID of the command that the request repeats; see [Store.CarriedOut]

	collection string // the prefix of command IDs; see [idempotency.beginCollection]
}

// WithIdempotencyKey attaches the client's key to a request's writes, so that repeating the
// request within ten minutes returns the first result.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	if len(key) > maxKeyLength {
		key = fmt.Sprintf("%x", sha256.Sum256([]byte(key)))
	}
	return context.WithValue(ctx, idempotencyKey{}, &idempotency{key: key, written: map[api.Key][]api.Object{}})
}

func idempotencyOf(ctx context.Context) *idempotency {
	i, ok := ctx.Value(idempotencyKey{}).(*idempotency)
	if !ok || i.key == "" {
		return nil
	}
	return i
}

// alreadyCommitted reports whether this write was already committed under the client's key. The key
// can expire at any moment, so a caller that skips checks because of it must send [resultLookup].
func (s *Store) alreadyCommitted(ctx context.Context, verb string, c command.Change) bool {
	if idempotencyOf(ctx) == nil {
		return false
	}
	_, done := s.hub.Command(commandID(ctx, verb, c))
	return done
}

// CarriedOut reports whether the request, which creates o, was already committed under the
// client's key. If so, the request becomes a replay: from then on it can only return the first
// result and never writes, even if the key expires. That makes it safe to skip admission.
func (s *Store) CarriedOut(ctx context.Context, o api.Object, key api.Key) bool {
	i := idempotencyOf(ctx)
	if i == nil {
		return false
	}
	id := commandID(ctx, "create", command.Change{Op: command.Create, Key: key, Object: o})
	_, done := s.hub.Command(id)
	i.mu.Lock()
	defer i.mu.Unlock()
	if done && i.replay == "" {
		i.replay = id
	}
	return i.replay != ""
}

// replayID returns the ID of the command that the request repeats, or "" if it is not a replay.
func replayID(ctx context.Context) string {
	i := idempotencyOf(ctx)
	if i == nil {
		return ""
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.replay
}

// resultLookup returns a change that writes nothing. The registry responds with the stored result of
// the command's ID, or with NotFound or Conflict if the ID has expired.
func resultLookup(key api.Key) command.Change { return command.Change{Op: command.Update, Key: key} }

func keyExpired(verb string, key api.Key) error {
	return apierrors.NewResourceExpired(fmt.Sprintf("%s %s: an earlier request with this Idempotency-Key succeeded, but its result has expired; nothing was written, so check the object's current state", verb, key))
}

// commandID is unique to an attempt, unless the request has an Idempotency-Key. Then it is the
// same for the same write of the same request by the same user. It does not depend on the
// change's content, which can differ on a retry because the stored object has changed.
func commandID(ctx context.Context, verb string, c command.Change) string {
	i := idempotencyOf(ctx)
	if i == nil {
		return string(uuid.NewUUID())
	}
	if r, ok := request.RequestInfoFrom(ctx); ok {
		verb = r.Verb + "/" + r.Subresource
	}
	user := userName(ctx)
	if strings.ContainsAny(user, ` "`) { // or user "a" with key "b c" would match user "a b" with key "c"
		user = strconv.Quote(user)
	}
	name := nameOf(c)
	i.mu.Lock()
	defer i.mu.Unlock()
	earlierWrites := len(i.written[name])
	return i.collection + fmt.Sprintf("%s %s %s %s %d", user, i.key, verb, name, earlierWrites)
}

// HasIdempotencyKeys reports whether a client can still repeat a request by its key. The response to the
// repetition is read from the watch history, which must therefore reach back for [journal.CommandAge].
func HasIdempotencyKeys(state *journal.State) bool {
	for id := range state.CommandIDs("") {
		if strings.Contains(id, " ") { // see commandID; the IDs of other writes have no spaces
			return true
		}
	}
	return false
}

// lastWritten returns the object as the current request last wrote it. It is nil if the request has
// not written the object or has no key.
func lastWritten(ctx context.Context, key api.Key) api.Object {
	i := idempotencyOf(ctx)
	if i == nil {
		return nil
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if n := len(i.written[key]); n > 0 {
		return i.written[key][n-1]
	}
	return nil
}

// nameOf returns the key by which the client knows an object before it is written.
func nameOf(c command.Change) api.Key {
	name := c.Key
	if c.Op == command.Create && c.Object.GetGenerateName() != "" {
		name.Name = c.Object.GetGenerateName() // the generated name differs on each attempt
	}
	return name
}
