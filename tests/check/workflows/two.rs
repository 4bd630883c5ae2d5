//! Household insurance: a policy is quoted and bought, and its claims are filed, assessed, approved and paid out.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};
use traitwire_raft::table::Table;

use super::{Invariant, mistake};

pub(crate) const MISTAKES: [&str; 8] = [
    "`decline` leaves the quote's timer running, and `expire` unwraps the policy that is gone.",
    "A repeated `buy` starts the policy's year again.",
    "`file` announces the claim before it refuses a loss above the cover.",
    "`file` lists the losses by kind in the order of a `HashMap`.",
    "`assess` subtracts the deductible from a smaller damage, which overflows.",
    "The assessor, who may not approve the same claim, is kept in a map that snapshots skip.",
    "`approve` compares the award with the whole cover, not with what earlier claims have left of it.",
    "`withdraw` keeps the reserve of an approved claim.",
];

pub(crate) const INVARIANTS: &[Invariant<Insurer>] = &[
    ("no policy awards more than its cover", |insurer| {
        insurer.policies.values().all(|policy| policy.awarded <= policy.cover)
    }),
    ("the reserve is the sum of the approved claims", |insurer| {
        let approved = insurer.claims.values().filter(|claim| claim.stage == Stage::Approved);
        insurer.reserve == approved.map(|claim| claim.award).sum::<u64>()
    }),
    ("every claim has a policy that was bought", |insurer| {
        let was_bought = |id| insurer.policies.get(&id).is_some_and(|policy| policy.term != Term::Quoted);
        insurer.claims.values().all(|claim| was_bought(claim.policy))
    }),
];

const QUOTE_VALID: Duration = Duration::from_secs(3_600);
const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Policies and their claims. Amounts are in whole euros.
#[traitwire::service(prefix = "insurance", replicated, events = Notice)]
pub(crate) trait Insurance {
    /// Offers a policy for an hour. The cover is 100 to 1,000,000, and the deductible at most half of it.
    fn quote(&mut self, cx: &InsuranceContext, holder: String, cover: u64, deductible: u64) -> Result<Quote, Refusal>;

    /// Drops a quote.
    fn decline(&mut self, cx: &InsuranceContext, policy: u64) -> Result<(), Refusal>;

    /// Buys a policy for a year, at exactly the quoted premium.
    #[rpc(idempotent)]
    fn buy(&mut self, cx: &InsuranceContext, policy: u64, premium: u64) -> Result<(), Refusal>;

    /// Files 1 to 20 losses under an active policy.
    fn file(&mut self, cx: &InsuranceContext, policy: u64, losses: Vec<Loss>) -> Result<Receipt, Refusal>;

    /// Records the damage, at most what was claimed. Returns the award, which is the damage less the deductible.
    fn assess(&mut self, claim: u64, assessor: String, damage: u64) -> Result<u64, Refusal>;

    /// Reserves the award. The manager must not be the assessor.
    fn approve(&mut self, claim: u64, manager: String) -> Result<(), Refusal>;

    /// Pays an approved claim and returns the amount.
    #[rpc(idempotent)]
    fn pay_out(&mut self, cx: &InsuranceContext, claim: u64) -> Result<u64, Refusal>;

    /// Withdraws a claim that is not paid.
    #[rpc(idempotent)]
    fn withdraw(&mut self, claim: u64) -> Result<(), Refusal>;

    /// Ends a quote or a policy.
    #[rpc(timer)]
    fn expire(&mut self, policy: u64);

    /// A policy, by its id.
    fn policy(&self, policy: u64) -> Option<Policy>;

    /// A claim, by its id.
    fn claim(&self, claim: u64) -> Option<Claim>;

    /// What is approved but not yet paid.
    fn reserve(&self) -> u64;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Quote {
    policy: u64,
    premium: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Kind {
    Fire,
    Water,
    Theft,
    Glass,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Loss {
    kind: Kind,
    euros: u32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Receipt {
    claim: u64,
    by_kind: Vec<(Kind, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Term {
    Quoted,
    Active,
    Ended,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Policy {
    holder: String,
    term: Term,
    cover: u64,
    deductible: u64,
    premium: u64,
    /// The sum of the approved and the paid claims.
    awarded: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Stage {
    Filed,
    Assessed,
    Approved,
    Paid,
    Withdrawn,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Claim {
    policy: u64,
    stage: Stage,
    claimed: u64,
    award: u64,
    assessor: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Notice {
    Filed { policy: u64 },
    Paid { claim: u64, euros: u64 },
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum Refusal {
    /// There is no such policy or claim.
    #[rpc(code = "not_found", not_executed)]
    Unknown,
    /// A name is empty or too long, or an amount does not fit.
    #[rpc(code = "invalid_argument", not_executed)]
    Invalid,
    /// The policy or claim is not ready for this step, or is past it.
    #[rpc(code = "failed_precondition", not_executed)]
    OutOfOrder,
    /// The policy does not cover that much.
    #[rpc(code = "failed_precondition", not_executed)]
    AboveCover,
    /// The assessor cannot also approve.
    #[rpc(code = "permission_denied", not_executed)]
    SamePerson,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Insurer {
    premiums: u64,
    reserve: u64,
    policies: Table<u64, Policy>,
    claims: Table<u64, Claim>,
    #[serde(skip)]
    assessors: BTreeMap<u64, String>,
}

fn ensure(condition: bool, refusal: Refusal) -> Result<(), Refusal> {
    if condition { Ok(()) } else { Err(refusal) }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= 80
}

/// A random id of 48 bits, which JavaScript can hold. One that is taken gives way to the next free one.
fn new_id(cx: &InsuranceContext, is_taken: impl Fn(u64) -> bool) -> u64 {
    let mut id = cx.random() >> 16;
    while is_taken(id) {
        id += 1;
    }
    id
}

impl Insurance for Insurer {
    fn quote(&mut self, cx: &InsuranceContext, holder: String, cover: u64, deductible: u64) -> Result<Quote, Refusal> {
        ensure(is_name(&holder) && (100..=1_000_000).contains(&cover) && deductible <= cover / 2, Refusal::Invalid)?;
        let premium = 10 + (cover - deductible) / 50;
        let id = new_id(cx, |id| self.policies.contains_key(&id));
        self.policies.insert(id, Policy { holder, term: Term::Quoted, cover, deductible, premium, awarded: 0 });
        cx.timer(id).after(QUOTE_VALID).expire(id);
        Ok(Quote { policy: id, premium })
    }

    fn decline(&mut self, cx: &InsuranceContext, id: u64) -> Result<(), Refusal> {
        let policy = self.policies.get(&id).ok_or(Refusal::Unknown)?;
        ensure(policy.term == Term::Quoted, Refusal::OutOfOrder)?;
        self.policies.remove(&id);
        if !mistake(1) {
            cx.timer(id).cancel();
        }
        Ok(())
    }

    fn buy(&mut self, cx: &InsuranceContext, id: u64, premium: u64) -> Result<(), Refusal> {
        let mut policy = self.policies.get(&id).ok_or(Refusal::Unknown)?;
        ensure(policy.term != Term::Ended, Refusal::OutOfOrder)?;
        ensure(premium == policy.premium, Refusal::Invalid)?;
        let is_new = policy.term == Term::Quoted;
        if is_new {
            policy.term = Term::Active;
            self.premiums += premium;
            self.policies.insert(id, policy);
        }
        if is_new || mistake(2) {
            cx.timer(id).after(YEAR).expire(id);
        }
        Ok(())
    }

    fn file(&mut self, cx: &InsuranceContext, id: u64, losses: Vec<Loss>) -> Result<Receipt, Refusal> {
        let policy = self.policies.get(&id).ok_or(Refusal::Unknown)?;
        ensure(policy.term == Term::Active, Refusal::OutOfOrder)?;
        ensure((1..=20).contains(&losses.len()) && losses.iter().all(|loss| loss.euros > 0), Refusal::Invalid)?;
        let mut sums = HashMap::<Kind, u64>::new();
        for loss in losses {
            *sums.entry(loss.kind).or_default() += u64::from(loss.euros);
        }
        let claimed = sums.values().sum();
        if claimed <= policy.cover || mistake(3) {
            cx.emit(Notice::Filed { policy: id });
        }
        ensure(claimed <= policy.cover, Refusal::AboveCover)?;
        let mut by_kind: Vec<_> = sums.into_iter().collect();
        if !mistake(4) {
            by_kind.sort();
        }
        let claim = new_id(cx, |id| self.claims.contains_key(&id));
        self.claims.insert(claim, Claim { policy: id, stage: Stage::Filed, claimed, award: 0, assessor: None });
        Ok(Receipt { claim, by_kind })
    }

    fn assess(&mut self, id: u64, assessor: String, damage: u64) -> Result<u64, Refusal> {
        let mut claim = self.claims.get(&id).ok_or(Refusal::Unknown)?;
        let policy = self.policies.get(&claim.policy).ok_or(Refusal::Unknown)?;
        ensure(claim.stage == Stage::Filed, Refusal::OutOfOrder)?;
        ensure(is_name(&assessor) && damage <= claim.claimed, Refusal::Invalid)?;
        let award = if mistake(5) { damage - policy.deductible } else { damage.saturating_sub(policy.deductible) };
        if mistake(6) {
            self.assessors.insert(id, assessor);
        } else {
            claim.assessor = Some(assessor);
        }
        self.claims.insert(id, Claim { stage: Stage::Assessed, award, ..claim });
        Ok(award)
    }

    fn approve(&mut self, id: u64, manager: String) -> Result<(), Refusal> {
        let claim = self.claims.get(&id).ok_or(Refusal::Unknown)?;
        let mut policy = self.policies.get(&claim.policy).ok_or(Refusal::Unknown)?;
        ensure(claim.stage == Stage::Assessed, Refusal::OutOfOrder)?;
        ensure(is_name(&manager), Refusal::Invalid)?;
        let assessor = if mistake(6) { self.assessors.get(&id) } else { claim.assessor.as_ref() };
        ensure(assessor != Some(&manager), Refusal::SamePerson)?;
        let left = if mistake(7) { policy.cover } else { policy.cover - policy.awarded };
        ensure(claim.award <= left, Refusal::AboveCover)?;
        policy.awarded += claim.award;
        self.reserve += claim.award;
        self.policies.insert(claim.policy, policy);
        self.claims.insert(id, Claim { stage: Stage::Approved, ..claim });
        Ok(())
    }

    fn pay_out(&mut self, cx: &InsuranceContext, id: u64) -> Result<u64, Refusal> {
        let claim = self.claims.get(&id).ok_or(Refusal::Unknown)?;
        let euros = claim.award;
        if claim.stage != Stage::Paid {
            ensure(claim.stage == Stage::Approved, Refusal::OutOfOrder)?;
            self.reserve -= euros;
            self.claims.insert(id, Claim { stage: Stage::Paid, ..claim });
            cx.emit(Notice::Paid { claim: id, euros });
        }
        Ok(euros)
    }

    fn withdraw(&mut self, id: u64) -> Result<(), Refusal> {
        let claim = self.claims.get(&id).ok_or(Refusal::Unknown)?;
        ensure(claim.stage != Stage::Paid, Refusal::OutOfOrder)?;
        if claim.stage == Stage::Approved {
            self.policies.get_mut(&claim.policy).ok_or(Refusal::Unknown)?.awarded -= claim.award;
            if !mistake(8) {
                self.reserve -= claim.award;
            }
        }
        self.claims.insert(id, Claim { stage: Stage::Withdrawn, ..claim });
        Ok(())
    }

    fn expire(&mut self, id: u64) {
        let policy = self.policies.get(&id).expect("a policy with a timer exists");
        if policy.term == Term::Quoted {
            self.policies.remove(&id);
        } else {
            self.policies.insert(id, Policy { term: Term::Ended, ..policy });
        }
    }

    fn policy(&self, id: u64) -> Option<Policy> {
        self.policies.get(&id)
    }

    fn claim(&self, id: u64) -> Option<Claim> {
        self.claims.get(&id)
    }

    fn reserve(&self) -> u64 {
        self.reserve
    }
}

#[tokio::test]
async fn a_claim_is_paid_out() {
    let server = InsuranceServer::local(Insurer::default());
    let insurance = InsuranceStub::new(server.client());
    let Quote { policy, premium } = insurance.quote("Ada".to_owned(), 5_000, 100).await.unwrap();
    insurance.buy(policy, premium).await.unwrap();
    let losses = vec![Loss { kind: Kind::Glass, euros: 200 }, Loss { kind: Kind::Fire, euros: 700 }];
    let Receipt { claim, by_kind } = insurance.file(policy, losses).await.unwrap();
    assert_eq!(by_kind, [(Kind::Fire, 700), (Kind::Glass, 200)]);
    assert_eq!(insurance.assess(claim, "Bo".to_owned(), 800).await.unwrap(), 700);
    assert!(matches!(insurance.approve(claim, "Bo".to_owned()).await, Err(Refusal::SamePerson)));
    insurance.approve(claim, "Cy".to_owned()).await.unwrap();
    assert_eq!(insurance.reserve().await.unwrap(), 700);
    assert_eq!(insurance.pay_out(claim).await.unwrap(), 700);
    assert_eq!(server.take_events(), [Notice::Filed { policy }, Notice::Paid { claim, euros: 700 }]);
    server.advance(YEAR);
    assert_eq!(insurance.policy(policy).await.unwrap().unwrap().term, Term::Ended);
}
