//! Car rental: a car is reserved, secured with a deposit, picked up, brought back and settled.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};
use traitwire_raft::table::Table;

use super::{Invariant, mistake};

pub(crate) const MISTAKES: [&str; 8] = [
    "`reserve` takes the first free car of a `HashMap`.",
    "`pay_deposit` cancels the hold's timer before it refuses a deposit that is too small.",
    "`cancel` frees the car of a held booking, but not that of a confirmed one.",
    "`pick_up` slices the last four bytes off the licence, which may be shorter or not ASCII.",
    "A repeated `extend` charges its fee again.",
    "The timer `overdue` bars the customer in a set that snapshots skip.",
    "`bring_back` subtracts the odometer at the start from a lower reading, which overflows.",
    "`settle` releases only the refunded part of the deposit from the deposits held.",
];

pub(crate) const INVARIANTS: &[Invariant<Agency>] = &[
    ("a car is taken only by a booking that needs it", |agency| {
        let needs_car = |id| agency.bookings.get(&id).is_some_and(|booking| booking.needs_car());
        agency.cars.values().filter_map(|car| car.booking).all(needs_car)
    }),
    ("a booking that needs a car has its own", |agency| {
        let mut open = agency.bookings.iter().filter(|(_, booking)| booking.needs_car());
        open.all(|(id, booking)| agency.cars.get(&booking.plate).is_some_and(|car| car.booking == Some(id)))
    }),
    ("the deposits held are those of unsettled bookings", |agency| {
        let unsettled = agency.bookings.values().filter(|booking| booking.step != Step::Settled);
        agency.deposits == unsettled.map(|booking| booking.deposit).sum::<u64>()
    }),
];

const HOLD: Duration = Duration::from_secs(15 * 60);
const DAY: Duration = Duration::from_secs(86_400);
const MAX_CARS: usize = 200;
const MAX_DAYS: u8 = 30;
const FREE_KM_PER_DAY: u64 = 200;
const EXTENSION_FEE: u64 = 5;
const LATE_FEE: u64 = 50;

/// One branch of a car rental. Amounts are in whole euros.
#[traitwire::service(prefix = "rental", replicated)]
pub(crate) trait Rental {
    /// Adds a car to the fleet.
    fn add_car(&mut self, plate: String, class: Class, odometer: u32) -> Result<(), RentalError>;

    /// Holds a free car for 15 minutes, for a rental of 1 to 30 days.
    fn reserve(&mut self, cx: &RentalContext, customer: String, class: Class, days: u8) -> Result<Hold, RentalError>;

    /// Confirms a held booking with a deposit of at least its rent.
    fn pay_deposit(&mut self, cx: &RentalContext, booking: u64, euros: u32) -> Result<(), RentalError>;

    /// Cancels a booking before the pick-up, and returns the deposit.
    fn cancel(&mut self, cx: &RentalContext, booking: u64) -> Result<u64, RentalError>;

    /// Hands over the car. Only the end of the licence's number is kept.
    fn pick_up(&mut self, cx: &RentalContext, booking: u64, licence: String) -> Result<(), RentalError>;

    /// Lengthens a running rental to `days` in all, for a fee.
    #[rpc(idempotent)]
    fn extend(&mut self, cx: &RentalContext, booking: u64, days: u8) -> Result<(), RentalError>;

    /// Takes the car back and returns the bill.
    fn bring_back(&mut self, cx: &RentalContext, booking: u64, odometer: u32) -> Result<u64, RentalError>;

    /// Takes the bill from the deposit. Returns the refund, which is negative if the customer owes more.
    #[rpc(idempotent)]
    fn settle(&mut self, booking: u64) -> Result<i64, RentalError>;

    /// Drops a booking whose deposit has not come.
    #[rpc(timer)]
    fn release(&mut self, booking: u64);

    /// Charges the late fee, and bars the customer from new bookings until the car is back.
    #[rpc(timer)]
    fn overdue(&mut self, booking: u64);

    /// A booking, by its id.
    fn booking(&self, booking: u64) -> Option<Booking>;

    /// The number of free cars in a class.
    fn free(&self, class: Class) -> usize;

    /// The sum of the deposits held.
    fn deposits(&self) -> u64;
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Class {
    Small,
    Estate,
    Van,
}

impl Class {
    fn rent(self, days: u8) -> u64 {
        let daily = match self {
            Self::Small => 30,
            Self::Estate => 45,
            Self::Van => 70,
        };
        daily * u64::from(days)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Car {
    class: Class,
    odometer: u32,
    booking: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Hold {
    booking: u64,
    plate: String,
    rent: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) enum Step {
    Held,
    Confirmed,
    Out { since: Duration, is_late: bool },
    Back,
    Settled,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Booking {
    customer: String,
    plate: String,
    class: Class,
    days: u8,
    step: Step,
    deposit: u64,
    fees: u64,
    licence: Option<String>,
}

impl Booking {
    fn needs_car(&self) -> bool {
        !matches!(self.step, Step::Back | Step::Settled)
    }

    fn bill(&self) -> u64 {
        self.class.rent(self.days) + self.fees
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
pub(crate) enum RentalError {
    /// There is no such booking.
    #[rpc(code = "not_found", not_executed)]
    Unknown,
    /// A text is empty or too long, a number is out of range, or the plate is taken.
    #[rpc(code = "invalid_argument", not_executed)]
    Invalid,
    /// No car of the class is free, or the fleet is full.
    #[rpc(code = "failed_precondition", not_executed)]
    NoRoom,
    /// The customer has a car that is overdue.
    #[rpc(code = "permission_denied", not_executed)]
    Barred,
    /// The booking is not ready for this step, or is past it.
    #[rpc(code = "failed_precondition", not_executed)]
    WrongStep,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Agency {
    deposits: u64,
    cars: Table<String, Car>,
    bookings: Table<u64, Booking>,
    /// The customers with overdue cars, and those bookings.
    barred: BTreeSet<(String, u64)>,
    #[serde(skip)]
    late: BTreeSet<(String, u64)>,
}

fn fits(text: &str, bytes: usize) -> bool {
    !text.is_empty() && text.len() <= bytes
}

impl Agency {
    fn find(&self, id: u64, is_ready: fn(Step) -> bool) -> Result<Booking, RentalError> {
        let booking = self.bookings.get(&id).ok_or(RentalError::Unknown)?;
        if is_ready(booking.step) { Ok(booking) } else { Err(RentalError::WrongStep) }
    }

    fn free_cars(&self, class: Class) -> impl Iterator<Item = (String, Car)> {
        self.cars.iter().filter(move |(_, car)| car.class == class && car.booking.is_none())
    }

    fn free_car(&mut self, plate: &str) {
        if let Some(mut car) = self.cars.get_mut(plate) {
            car.booking = None;
        }
    }

    fn bars(&mut self) -> &mut BTreeSet<(String, u64)> {
        if mistake(6) { &mut self.late } else { &mut self.barred }
    }
}

impl Rental for Agency {
    fn add_car(&mut self, plate: String, class: Class, odometer: u32) -> Result<(), RentalError> {
        if !fits(&plate, 12) || odometer > 500_000 || self.cars.contains_key(&plate) {
            return Err(RentalError::Invalid);
        }
        if self.cars.len() >= MAX_CARS {
            return Err(RentalError::NoRoom);
        }
        self.cars.insert(plate, Car { class, odometer, booking: None });
        Ok(())
    }

    fn reserve(&mut self, cx: &RentalContext, customer: String, class: Class, days: u8) -> Result<Hold, RentalError> {
        if !fits(&customer, 80) || !(1..=MAX_DAYS).contains(&days) {
            return Err(RentalError::Invalid);
        }
        if self.bars().iter().any(|(name, _)| *name == customer) {
            return Err(RentalError::Barred);
        }
        let first = if mistake(1) {
            self.free_cars(class).collect::<HashMap<_, _>>().into_iter().next()
        } else {
            self.free_cars(class).next()
        };
        let (plate, car) = first.ok_or(RentalError::NoRoom)?;
        let id = cx.revision();
        let hold = Hold { booking: id, plate: plate.clone(), rent: class.rent(days) };
        self.cars.insert(plate.clone(), Car { booking: Some(id), ..car });
        let booking = Booking { customer, plate, class, days, step: Step::Held, deposit: 0, fees: 0, licence: None };
        self.bookings.insert(id, booking);
        cx.timer(id).after(HOLD).release(id);
        Ok(hold)
    }

    fn pay_deposit(&mut self, cx: &RentalContext, id: u64, euros: u32) -> Result<(), RentalError> {
        let booking = self.find(id, |step| step == Step::Held)?;
        if mistake(2) {
            cx.timer(id).cancel();
        }
        let deposit = u64::from(euros);
        if deposit < booking.bill() {
            return Err(RentalError::Invalid);
        }
        cx.timer(id).cancel();
        self.deposits += deposit;
        self.bookings.insert(id, Booking { step: Step::Confirmed, deposit, ..booking });
        Ok(())
    }

    fn cancel(&mut self, cx: &RentalContext, id: u64) -> Result<u64, RentalError> {
        let booking = self.find(id, |step| matches!(step, Step::Held | Step::Confirmed))?;
        if booking.step == Step::Held || !mistake(3) {
            self.free_car(&booking.plate);
        }
        cx.timer(id).cancel();
        self.deposits -= booking.deposit;
        self.bookings.remove(&id);
        Ok(booking.deposit)
    }

    fn pick_up(&mut self, cx: &RentalContext, id: u64, licence: String) -> Result<(), RentalError> {
        let booking = self.find(id, |step| step == Step::Confirmed)?;
        if !fits(&licence, 40) {
            return Err(RentalError::Invalid);
        }
        let end = if mistake(4) {
            licence[licence.len() - 4..].to_owned()
        } else {
            licence.chars().skip(licence.chars().count().saturating_sub(4)).collect()
        };
        let since = cx.entry_time();
        cx.timer(id).at(since + DAY * booking.days.into()).overdue(id);
        self.bookings.insert(id, Booking { step: Step::Out { since, is_late: false }, licence: Some(end), ..booking });
        Ok(())
    }

    fn extend(&mut self, cx: &RentalContext, id: u64, days: u8) -> Result<(), RentalError> {
        let booking = self.bookings.get(&id).ok_or(RentalError::Unknown)?;
        let Step::Out { since, is_late: false } = booking.step else { return Err(RentalError::WrongStep) };
        if !(booking.days..=MAX_DAYS).contains(&days) {
            return Err(RentalError::Invalid);
        }
        if days == booking.days && !mistake(5) {
            return Ok(());
        }
        cx.timer(id).at(since + DAY * days.into()).overdue(id);
        self.bookings.insert(id, Booking { days, fees: booking.fees + EXTENSION_FEE, ..booking });
        Ok(())
    }

    fn bring_back(&mut self, cx: &RentalContext, id: u64, odometer: u32) -> Result<u64, RentalError> {
        let mut booking = self.find(id, |step| matches!(step, Step::Out { .. }))?;
        let car = self.cars.get(&booking.plate).ok_or(RentalError::Unknown)?;
        let driven = if mistake(7) { Some(odometer - car.odometer) } else { odometer.checked_sub(car.odometer) };
        let driven = driven.filter(|km| *km <= 100_000).ok_or(RentalError::Invalid)?;
        booking.fees += u64::from(driven).saturating_sub(FREE_KM_PER_DAY * u64::from(booking.days)) / 4;
        booking.step = Step::Back;
        let bill = booking.bill();
        cx.timer(id).cancel();
        self.bars().remove(&(booking.customer.clone(), id));
        self.cars.insert(booking.plate.clone(), Car { odometer, booking: None, ..car });
        self.bookings.insert(id, booking);
        Ok(bill)
    }

    fn settle(&mut self, id: u64) -> Result<i64, RentalError> {
        let booking = self.find(id, |step| matches!(step, Step::Back | Step::Settled))?;
        let refund = booking.deposit as i64 - booking.bill() as i64;
        if booking.step == Step::Back {
            self.deposits -= if mistake(8) { booking.deposit.saturating_sub(booking.bill()) } else { booking.deposit };
            self.bookings.insert(id, Booking { step: Step::Settled, ..booking });
        }
        Ok(refund)
    }

    fn release(&mut self, id: u64) {
        let Ok(booking) = self.find(id, |step| step == Step::Held) else { return };
        self.free_car(&booking.plate);
        self.bookings.remove(&id);
    }

    fn overdue(&mut self, id: u64) {
        let Some(booking) = self.bookings.get(&id) else { return };
        let Step::Out { since, .. } = booking.step else { return };
        self.bars().insert((booking.customer.clone(), id));
        let step = Step::Out { since, is_late: true };
        self.bookings.insert(id, Booking { step, fees: booking.fees + LATE_FEE, ..booking });
    }

    fn booking(&self, id: u64) -> Option<Booking> {
        self.bookings.get(&id)
    }

    fn free(&self, class: Class) -> usize {
        self.free_cars(class).count()
    }

    fn deposits(&self) -> u64 {
        self.deposits
    }
}

#[tokio::test]
async fn a_late_car_is_brought_back_and_settled() {
    let server = RentalServer::local(Agency::default());
    let rental = RentalStub::new(server.client());
    rental.add_car("B-TW 1".to_owned(), Class::Small, 1_000).await.unwrap();
    let Hold { booking, rent, .. } = rental.reserve("Ada".to_owned(), Class::Small, 2).await.unwrap();
    assert_eq!(rent, 60);
    rental.pay_deposit(booking, 300).await.unwrap();
    rental.pick_up(booking, "D1234567".to_owned()).await.unwrap();
    rental.extend(booking, 3).await.unwrap();
    server.advance(DAY * 4);
    assert!(matches!(rental.reserve("Ada".to_owned(), Class::Small, 1).await, Err(RentalError::Barred)));
    assert_eq!(rental.bring_back(booking, 1_700).await.unwrap(), 90 + EXTENSION_FEE + LATE_FEE + 25);
    assert_eq!(rental.settle(booking).await.unwrap(), 130);
    assert_eq!(rental.deposits().await.unwrap(), 0);
    assert_ne!(rental.reserve("Ada".to_owned(), Class::Small, 1).await.unwrap().booking, booking);
    server.advance(HOLD);
    assert_eq!(rental.free(Class::Small).await.unwrap(), 1);
}
