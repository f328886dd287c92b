package sdk

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"

	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
)

type (
	idKey     struct{}
	modifyKey struct{} // marks the update that Modify makes
)

// WithID returns a context that sets id as the idempotency key of object writes. If a call is
// repeated with the same id and the same arguments within ten minutes, the write is applied once
// and each call returns its result. A call with other arguments is a separate write, except as
// described at [Objects.Modify]. By default, every call generates its own key.
func WithID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, idKey{}, id)
}

func idOf(ctx context.Context) string {
	id, _ := ctx.Value(idKey{}).(string)
	return id
}

// requestKey returns the key that is sent to the server, which scopes it by user, verb and
// object, but does not compare the content of requests.
func requestKey(ctx context.Context, id string, content [][]byte) string {
	if ctx.Value(modifyKey{}) != nil {
		return id // a repeated Modify reads the result of the first, so its update differs
	}
	hash := sha256.New()
	for _, part := range append([][]byte{[]byte(id)}, content...) {
		fmt.Fprintf(hash, "%d:%s", len(part), part)
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:16])
}

// checkKeyReuse returns [ErrConflict] if the result of a Modify belongs to an earlier Modify with
// the same key, and cannot have been produced by change. Functions cannot be compared, but the
// output of a function that only sets fields is recognizable: applying it again has no effect.
func (o Objects[T]) checkKeyReuse(ctx context.Context, readVersion string, result T, change func(T) error) error {
	// A result that is newer than the version that Modify read comes from this call. Any other result may
	// be the replayed response to an earlier call.
	order, err := resourceversion.CompareResourceVersion(result.GetResourceVersion(), readVersion)
	wrote := err == nil && order > 0
	if wrote || idOf(ctx) == "" {
		return nil
	}
	apply := func(object T) (_ T, changed bool) {
		edited := object.DeepCopyObject().(T)
		if change(edited) != nil {
			return edited, false
		}
		return edited, !equality.Semantic.DeepEqual(edited, object)
	}
	once, changed := apply(result)
	if !changed {
		return nil
	}
	_, cumulative := apply(once) // like an increment, it has an effect each time
	if order == 0 {
		// The version is unchanged. A dry run with a new key shows whether defaults or admission revert the change.
		admitted, err := o.Update(WithID(ctx, ""), once, metav1.UpdateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil {
			admitted.SetManagedFields(result.GetManagedFields())
			if equality.Semantic.DeepEqual(admitted, result) {
				return nil
			}
		} else if !cumulative { // a cumulative change, such as adding a port, may be valid only once
			return err
		}
	}
	message := fmt.Sprintf("%s: an earlier Modify with the key %q was applied, so this call wrote nothing; use a new key for a different change", o.describeCall("modify", result.GetName()), idOf(ctx))
	if cumulative {
		// Such a change has an effect even on its own result, so a legitimate repeat cannot be told from a reuse of
		// the key. It counts as a repeat.
		warn(ctx, []string{message})
		return nil
	}
	return statusError(http.StatusConflict, metav1.StatusReasonConflict, message)
}
