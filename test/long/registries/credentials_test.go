//go:build integration && long

package registries_test

import (
	"fmt"
	"testing"
)

// Bob's repositories have the manifest of Ann's image, whose layers are already on the node.
func TestOtherCredentialsProveEachLayer(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	r, n := s.startRegistry(ann, bob), s.startNode()
	img := busybox(t).extend(t, 3, mib)
	private := r.add("ann/app", img)
	pull(n, ann, private)
	n.expectRefusal(anonymous, private, "authorization failed")
	n.expectRefusal("unknown", private, "401")
	for i, missing := range img {
		repository := fmt.Sprintf("bob/without-%d", i)
		name := r.add(repository, img)
		r.withhold(repository, missing)
		n.expectRefusal(bob, name, missing.Digest.Encoded())
	}

	before := r.traffic().bytes
	pull(n, bob, r.add("bob/complete", img))
	if fetched := r.traffic().bytes - before; fetched < img.size() {
		t.Errorf("Bob's pull fetched %d bytes, want all %d as proof", fetched, img.size())
	}
}

// Ann's stalled pull has finished and partial layers. Bob's pulls do not use them, and succeed while her registry is stalled.
func TestAnUnfinishedPullProvesNothingForOthers(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	stalled, other, n := s.startRegistry(ann), s.startRegistry(bob), s.startNode()
	img := busybox(t).extend(t, 3, 4*mib)
	stalled.pauseAfter(img.size() * 2 / 3)
	tenant, pods := n.createPods(ann, stalled.add("ann/app", img))
	stalled.awaitPause()
	for repository, missing := range map[string]layer{"bob/finished": img[0], "bob/partial": img[3]} {
		name := other.add(repository, image{missing})
		other.withhold(repository, missing)
		n.expectRefusal(bob, name, missing.Digest.Encoded())
	}
	pull(n, bob, other.add("bob/complete", img))
	stalled.resume()
	// On a busy host, the stall outlasts a request's timeout, and the node repeats the pull.
	tenant.Troupe("wait", "pod/"+pods[0], "--for=jsonpath={.status.phase}=Succeeded", "--timeout", pullTimeout.String())
}

func TestACacheGetsItsOwnLogin(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	origin := s.startRegistry()
	cache := s.startCache(origin, ann)
	n := s.startNode("--registry-auth", writeFile(t, t.TempDir(), "config.json", dockerConfig(cache.address, ann)))
	pull(n, anonymous, origin.add("app", busybox(t)))
	expectUnused(origin)
}
