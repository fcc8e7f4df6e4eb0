import type { Concern } from "./concerns";

/** A period, which has no end while it lasts. */
export interface Span {
  began: string;
  ended?: string;
}

/** Something that was wrong. */
export interface Fault
  extends Span,
    Pick<Concern, "kind" | "subject" | "reason" | "severity" | "stack" | "task" | "title" | "cause" | "commit"> {
  id: string;
  /** How much earlier it may have begun. */
  marginSeconds?: number;
  count: number;
  /** The time without service. */
  seconds: number;
  crashes?: number;
  /** The last 20, oldest first. An entry of an older release has none. */
  outages?: Span[];
  delivery: string;
  effects?: Fault[];
}

export interface IncidentList {
  incidents: Fault[];
  sites: { stack: string; service: string; url: string; watched: Span[] | null }[];
}

declare module "./types" {
  interface Responses {
    incidents: IncidentList;
  }
}
