/** Something that is not as it should be, as the server reports it. */
export interface Concern {
  kind: "node" | "cluster" | "source" | "service" | "deployment" | "rollback" | "drift" | "feature";
  subject: string;
  reason: string;
  severity: "critical" | "error" | "warning" | "info";
  message: string;
  action?: string;
  stack?: string;
  source?: string;
  node?: string;
  task?: string;
  title?: string;
  cause?: string;
  /** The causes of a stack that is blocked for several. */
  findings?: string[];
  hint?: string;
  next?: string;
  /** The subject of the concern that this one only follows from. */
  causedBy?: string;
  affects?: string[];
}

declare module "./types" {
  interface Overview {
    concerns: Concern[];
  }
  interface Stack {
    concerns: Concern[];
    ready: boolean;
  }
}
