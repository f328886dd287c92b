package rights

import (
	"context"
	"fmt"
	"slices"

	"github.com/distribution/reference"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/kubernetes/pkg/registry/rbac/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// pushVerb is the RBAC verb for "troupe image push". Its resource names are repositories.
const pushVerb = "push"

// CanPush reports whether the user can push an image of that name. A rule must name the image's
// repository, either in full or in Docker's short form.
func (v *Viewer) CanPush(image string) bool {
	return v.unrestricted || slices.ContainsFunc(repositoryNames(image), v.canPushTo)
}

func (v *Viewer) canPushTo(repository string) bool {
	return v.can(access{verb: pushVerb, key: api.Key{Resource: troupev1.ClusterImages, Name: repository}})
}

// repositoryNames returns the spellings of an image's repository, the shortest last.
func repositoryNames(image string) []string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil
	}
	full, short := named.Name(), reference.FamiliarName(named)
	// The short form of docker.io/example.com/web is the name of another repository.
	if again, err := reference.ParseNormalizedNamed(short); err != nil || again.Name() != full {
		return []string{full}
	}
	return []string{full, short}
}

// RequirePush returns a gRPC error unless [Viewer.CanPush].
func (v *Viewer) RequirePush(image string) error {
	if v.CanPush(image) {
		return nil
	}
	if names := repositoryNames(image); len(names) > 0 {
		image = names[len(names)-1]
	}
	return v.Deny(fmt.Sprintf("%s %s %q", pushVerb, troupev1.ClusterImages, image))
}

// RequireSomePush returns a gRPC error unless the user can push to at least one repository.
func (v *Viewer) RequireSomePush(ctx context.Context) error {
	if v.canPushTo("") { // a rule without resource names allows every repository
		return nil
	}
	// The authorizer can check only one name at a time, so try each name in the user's cluster-wide rules.
	// v.authorize is nil for a user to whom no RBAC roles apply.
	if v.authorize != nil {
		// r serves as all four sources: Roles, ClusterRoles and their bindings.
		r := replica{v.objects}
		rules, _ := validation.NewDefaultRuleResolver(r, r, r, r).RulesFor(ctx, v.user, "") // a missing role allows nothing
		if slices.ContainsFunc(rules, func(rule rbacv1.PolicyRule) bool { return slices.ContainsFunc(rule.ResourceNames, v.canPushTo) }) {
			return nil
		}
	}
	return v.Deny(pushVerb + " " + troupev1.ClusterImages + " at the cluster scope")
}
