package kubectl

import "testing"

// The fields old and next are the replicas of the two ReplicationControllers, and available counts the new
// one's pods. The new one grows until both have desired+1 pods together. The old one shrinks as long as desired
// pods stay available.
func TestTheStepsOfARollingUpdate(t *testing.T) {
	for _, c := range []struct {
		name                          string
		old, next, available, desired int32
		growsTo, shrinksTo            int32
	}{
		{"the first", 3, 0, 0, 3, 1, 3},
		{"the new pod is not available yet", 3, 1, 0, 3, 1, 3},
		{"an available new pod replaces an old one", 3, 1, 1, 3, 1, 2},
		{"the next", 2, 1, 1, 3, 2, 2},
		{"the last", 1, 2, 2, 3, 3, 1},
		{"all new pods are available", 1, 3, 3, 3, 3, 0},
		{"the old one has none", 0, 1, 1, 3, 3, 0},
		{"to more pods", 2, 0, 0, 5, 4, 2},
		{"to fewer pods", 5, 0, 0, 2, 0, 2},
		{"to none", 5, 0, 0, 0, 0, 0},
		{"more new pods than desired", 1, 4, 4, 3, 3, 0},
	} {
		if got := scaleUpTarget(c.old, c.next, c.desired); got != c.growsTo {
			t.Errorf("%s: grows to %d, want %d", c.name, got, c.growsTo)
		}
		if got := scaleDownTarget(c.old, c.next, c.available, c.desired); got != c.shrinksTo {
			t.Errorf("%s: shrinks to %d, want %d", c.name, got, c.shrinksTo)
		}
	}
}

func TestControllerName(t *testing.T) {
	for argument, want := range map[string]string{"web": "web", "rc/web": "web", "ReplicationController/web": "web", "deployment/web": "", "rc/": ""} {
		if got, err := controllerName(argument); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: got %q, %v; want %q", argument, got, err, want)
		}
	}
}
