package catalog

import "testing"

func TestNoIDHasTwoRows(t *testing.T) {
	if written := len(stackRows) + len(taskRows) + len(nodeRows) + len(dataRows) + len(networkRows); written != len(rows) {
		t.Errorf("the subjects have %d rows for %d IDs", written, len(rows))
	}
}
