package querygroup

import (
	"fmt"
	"strings"
	"testing"
)

func brokenQuery() { panic("a bug") }

func TestAQuerysPanicReachesTheRequest(t *testing.T) {
	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "a bug") || !strings.Contains(got, "brokenQuery") {
			t.Errorf("want the query's panic and stack, got %s", got)
		}
	}()
	var queries Group
	queries.Go(func() {
		var nested Group
		nested.SetLimit(1)
		nested.Go(brokenQuery)
		nested.Go(brokenQuery)
		nested.Wait()
	})
	queries.Wait()
}
