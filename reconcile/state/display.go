package state

// Display is a state as people read it. The server derives it, and clients print it. Its wording may change, so
// programs read the other fields.
type Display struct {
	Text string `json:"text"`
	Tone Tone   `json:"tone"`
}

// Tone is the color of a [Display].
type Tone string

// The tones. Only what is known to work is good.
const (
	ToneGood    Tone = "good"
	ToneNeutral Tone = "neutral"
	ToneBusy    Tone = "busy"
	ToneWarn    Tone = "warn"
	ToneBad     Tone = "bad"
)
