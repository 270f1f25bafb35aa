import { redirect } from "next/navigation";
import { requireUser } from "@/lib/session";

export default async function NewChat() {
  await requireUser();
  redirect(`/chats/${crypto.randomUUID()}`);
}
