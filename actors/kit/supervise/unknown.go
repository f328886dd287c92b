package supervise

import (
	"log/slog"
	"strings"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// Unknown logs an unexpected message. Call it in the default case of every Receive. It ignores protoactor's
// lifecycle messages and *actor.DeadLetterResponse, which an actor that retries requests must handle itself.
func Unknown(ctx actor.Context) {
	switch ctx.Message().(type) {
	case actor.SystemMessage, actor.AutoReceiveMessage, *actor.DeadLetterResponse, Suspended, Retrying:
		return
	}
	log := ctx.Logger()
	root, _, _ := strings.Cut(ctx.Self().Id, "/")
	if r := treesOf(ctx.ActorSystem()).running(root); r != nil {
		log = r.options.Log
	}
	log.Warn("unknown message", slog.String("actor", ctx.Self().Id), slog.String("message", mailbox.Name(ctx.Message())))
}
